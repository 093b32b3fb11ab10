package weir

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"weir.invalid/weir/internal/wire"
)

// The kinds of [Error], for [errors.Is].
var (
	// ErrInvalid means that an option or a call is malformed, or names an unknown priority or dimension.
	ErrInvalid = errors.New("weir: invalid")
	// ErrTargetUnknown means that there is no such target.
	ErrTargetUnknown = errors.New("weir: unknown target")
	// ErrDenied means that client and cluster do not accept each other's credentials, or that a permission is lacking.
	ErrDenied = errors.New("weir: denied")
	// ErrUnavailable means that the cluster does not answer, and that the mode does not let the call through.
	ErrUnavailable = errors.New("weir: unavailable")
	// ErrOverloaded means that the nodes had no room for a request that is not a call. Calls wait instead.
	ErrOverloaded = errors.New("weir: overloaded")
	// ErrClosed means that the client was closed.
	ErrClosed = errors.New("weir: the client is closed")
	// ErrDeferred is the [Refusal] of a request that was made [WithDeferral] and has to wait longer, or that a proxy has deferred.
	ErrDeferred = errors.New("weir: deferred")

	// ErrRejected means that the call is impossible as it was asked. The following kinds match it too.
	ErrRejected = errors.New("weir: rejected")
	// ErrNeverFits means that the cost is above a cap.
	ErrNeverFits = fmt.Errorf("%w, never fits", ErrRejected)
	// ErrQueueFull means that the call got no place in the queue. It is worth another try later.
	ErrQueueFull = fmt.Errorf("%w, queue full", ErrRejected)
	// ErrDeadline means that the call cannot start before its deadline, or that this has passed.
	ErrDeadline = fmt.Errorf("%w, deadline", ErrRejected)
	// ErrIDConflict means that the id belongs to a call with another priority, cost or labels.
	ErrIDConflict = fmt.Errorf("%w, id conflict", ErrRejected)
	// ErrStale means that another attempt with the same id has taken over.
	ErrStale = fmt.Errorf("%w, stale", ErrRejected)
)

// Error is the type of this package's errors, except those of a context. Fields that do not apply are zero.
type Error struct {
	// Kind is one of the variables above.
	Kind error
	// Reason is that of the HTTP API in lower case, such as "never_fits", or "unavailable", "denied" or "closed".
	Reason string
	// Detail says what happened, for people.
	Detail string
	// Field names the invalid option, or the invalid field of a call as the HTTP API spells it.
	Field string
	// Limit names the limit that rejects the call, and Cap is its cap if the cost is above that. A budget's cap is in
	// millionths of a dollar.
	Limit string
	Cap   int64
	// Cause says why a queue is full, such as "queue_max" or "shed".
	Cause string
	// RetryIn is the time after which another try may succeed.
	RetryIn time.Duration
	// Reserved is true if the limit is not spent, and only the reservations of running calls are in the way.
	Reserved bool
	// Spent is true if the limit is one that you enforce, and has no room even without the reservations of running calls.
	Spent bool
	// RefuseWith is 402 if the limit is spent and has refuse_with = 402. A [Transport] then answers with that status.
	RefuseWith int
	// Credit is true if the spent limit is credit, which never resets, whatever RetryIn says.
	Credit bool
	// Restored is true if the limit counts as used up because the cluster was restored from a backup.
	Restored bool

	underlying error
}

func (e *Error) Error() string {
	if e.Detail == "" {
		return fmt.Sprint(e.Kind)
	}
	return fmt.Sprintf("%v: %s", e.Kind, e.Detail)
}

// Unwrap returns the kind and, if there is one, the error of the network or the context behind it.
func (e *Error) Unwrap() []error {
	if e.underlying == nil {
		return []error{e.Kind}
	}
	return []error{e.Kind, e.underlying}
}

func invalid(field, format string, values ...any) error {
	return &Error{Kind: ErrInvalid, Reason: "malformed", Field: field, Detail: field + " " + fmt.Sprintf(format, values...)}
}

func closed() error { return &Error{Kind: ErrClosed, Reason: "closed"} }

func denied(cause error) error {
	detail := fmt.Sprintf("%v; check the token, and that client and nodes agree on TLS and its certificates", cause)
	return &Error{Kind: ErrDenied, Reason: "denied", Detail: detail, underlying: cause}
}

// unavailable takes the last failure, which may be nil.
func unavailable(detail string, cause error) error {
	if cause != nil {
		detail = fmt.Sprintf("%s (%v)", detail, cause)
	}
	return &Error{Kind: ErrUnavailable, Reason: "unavailable", Detail: detail, underlying: cause}
}

// kinds has the kind of each reason, whether a node or a client gives it.
var kinds = map[string]error{
	"target_unknown":    ErrTargetUnknown,
	"never_fits":        ErrNeverFits,
	"queue_full":        ErrQueueFull,
	"tenant_queue_full": ErrQueueFull,
	"deadline":          ErrDeadline,
	"deadline_passed":   ErrDeadline,
	"id_conflict":       ErrIDConflict,
	"stale":             ErrStale,
	"overloaded":        ErrOverloaded,
	"too_slow":          ErrOverloaded,
	"deferred":          ErrDeferred,
	"closed":            ErrClosed,
}

// kindOf goes by the status if it does not know the reason, which a later release may have added.
func kindOf(reason string, status int) error {
	switch {
	case kinds[reason] != nil:
		return kinds[reason]
	case status == 401, status == 403:
		return ErrDenied
	case status == 402, status == 409, status == 422, status == 429:
		return ErrRejected
	case status >= 500:
		return ErrUnavailable
	}
	return ErrInvalid
}

// errorOf returns nil for a success.
func errorOf(reply wire.Reply) error {
	switch reply.Outcome {
	case wire.Answered:
		return nil
	case wire.Distrusted:
		return denied(reply.Err)
	case wire.Silent, wire.Short:
		return unavailable("no node has answered", reply.Err)
	}
	problem, reason := reply.Problem, strings.ToLower(reply.Problem.Reason)
	err := &Error{
		Kind: kindOf(reason, problem.Status), Reason: reason, Detail: problem.Detail, Limit: problem.Limit,
		Cap: problem.Cap, Cause: problem.Cause, RetryIn: max(problem.RetryIn, problem.EarliestIn).Duration(),
		Reserved: problem.IsReserved(), Spent: problem.Spent != nil && *problem.Spent, RefuseWith: problem.RefuseWith,
	}
	if own := problem.OwnLimit; own != nil {
		err.Credit, err.Restored = own.Credit && !err.Reserved, own.Restored
	}
	if len(problem.Errors) > 0 {
		err.Field = problem.Errors[0].Field
	}
	return err
}
