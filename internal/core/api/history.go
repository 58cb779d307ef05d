package api

import "time"

// HistoryReq requests the metrics since a time, by default for the last hour.
type HistoryReq struct {
	Since time.Time `json:"since,omitzero"`
}

// History holds named series of evenly spaced metric samples, beginning at Start. The server keeps a month, at lower
// resolution for older data. null is a gap, as while the server was stopped.
type History struct {
	Start           time.Time             `json:"start"`
	IntervalSeconds float64               `json:"every_seconds"`
	Series          map[string][]*float32 `json:"series"`
}
