//go:build !linux && !darwin

package host

import "time"

// No server runs on these systems.

const runDir = "/var/run"

func uptime() time.Duration { return time.Duration(time.Now().UnixNano()) }

func bootID() string { return "" }

func memory() int64 { return 0 }

func hardwareID() []byte { return nil }

func pidNamespace() string { return "" }

func processStart(int) (start string, zombie bool) { return "", false }
