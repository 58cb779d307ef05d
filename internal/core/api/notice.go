package api

import "time"

// Notice is an alert: a single event, or a condition that lasts until Ended.
type Notice struct {
	ID          uint64     `json:"id"`
	Time        time.Time  `json:"time"`
	Kind        string     `json:"kind"`              // stable, such as drive_away
	Level       string     `json:"level"`             // info, warning, critical
	Subject     string     `json:"subject,omitempty"` // name of the drive, volume or job
	Text        string     `json:"text"`              // a whole sentence, for people
	Remedy      string     `json:"todo,omitempty"`    // what to do, with the command
	Ended       *time.Time `json:"ended,omitempty"`   // when a lasting condition ended
	IsCondition bool       `json:"lasts,omitempty"`
}

// Notices lists notices, newest first.
type Notices struct {
	Notices []Notice `json:"notices"`
}

// NoticesReq filters notices.
type NoticesReq struct {
	Since      string `json:"since"` // only those that began or ended after this time
	Limit      int    `json:"limit"` // 0: 100
	OnlyActive bool   `json:"open"`  // only conditions that still hold
}

// NoticeTest is the result of sending a test message to every receiver.
type NoticeTest struct {
	Receivers []NoticeReceiver `json:"receivers"`
}

// NoticeReceiver is the delivery result for one receiver.
type NoticeReceiver struct {
	Name  string `json:"name"`            // e-mail, or the name of a webhook
	Error string `json:"error,omitempty"` // why the message did not arrive
}
