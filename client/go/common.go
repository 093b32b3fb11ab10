// Code generated from client/common.toml. DO NOT EDIT.

package weir

const (
	// Upstreams to which failover leads one call. More would multiply the load of a failure that they all share.
	sendsMax = 3
	// The longest affinity that is sent as it is: more than any id. A longer one is hashed, so that asks stay small.
	affinityBytesMax = 1024
	// Length of a token. It has to fit among the headers that a node accepts.
	tokenBytesMax = 4096
)

// The statuses below 500 after which a routed call fails over, whatever the error says.
var ownStatuses = []int{401, 402, 403, 404, 408, 429}

// The statuses with which a proxy gives up on a call that may go on behind it.
var proxyTimeouts = []int{504, 524}

// Words of an upstream's own errors, which many providers send as a bad request or in a stream.
var ownCauses = []string{
	"credit balance", "usage limits", "insufficient_quota", "insufficient balance", "insufficient credit",
	"billing_hard_limit", "billing_not_active", "billing_error", "enable billing", "budget_exceeded", "spend_limit",
	"arrearage", "api key", "api_key_invalid", "invalid_api_key", "has been disabled", "deactivated", "suspended",
	"location is not supported", "overloaded", "rate_limit_error", "rate_limit_exceeded", "throttlingexception",
	"capacity_exceeded", "model_not_found", "model not found", "model not exist", "model_not_available",
	"model_decommissioned", "invalid model", "unknown model", "unknown_model", "not a valid model",
	"model identifier is invalid",
}
