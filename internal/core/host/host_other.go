//go:build !linux && !darwin

package host

import "time"

// No server runs on these systems.

const runDir = "/var/run"

func uptime() time.Duration { return time.Duration(time.Now().UnixNano()) }

func bootID() string { return "" }

func memory() int64 { return 0 }
