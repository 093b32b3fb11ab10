// Code generated from client/common.toml. DO NOT EDIT.

package wire

const (
	// The cluster's bound for names and ids.
	NameBytesMax = 128
	// The cluster's bound for the dimensions of a call.
	DimensionsMax = 8
	// The cluster's bound for the labels of a call.
	LabelsMax = 8
	// The upstreams that a call may list, and those that it may avoid.
	UpstreamsMax = 16
	// The cluster's bound for a cost.
	UnitsMax = 70_368_744_177_664
	// The cluster's bound for the calls in a report.
	ReportCallsMax = 256
)
