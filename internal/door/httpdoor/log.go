package httpdoor

import (
	"context"
	"log"
	"log/slog"
	"strings"
)

// ErrorLog returns a logger for Options.Log that forwards the messages of net/http at the given level. A
// disconnect during the TLS handshake is logged at slog.LevelDebug, because it is normal for health checks and
// for clients that dial all nodes and keep the first connection.
func ErrorLog(to *slog.Logger, level slog.Level) *log.Logger {
	return log.New(errorLog{to, level}, "", 0)
}

type errorLog struct {
	to    *slog.Logger
	level slog.Level
}

// Write implements io.Writer for one line.
func (l errorLog) Write(p []byte) (int, error) {
	line := strings.TrimSuffix(string(p), "\n")
	rest, handshake := strings.CutPrefix(line, "http: TLS handshake error from ")
	if !handshake {
		l.to.Log(context.Background(), l.level, line)
		return len(p), nil
	}
	from, why, _ := strings.Cut(rest, ": ")
	level := l.level
	for _, gone := range []string{"EOF", "connection reset by peer", "broken pipe"} {
		if strings.HasSuffix(why, gone) {
			level = slog.LevelDebug
		}
	}
	// The address is an attribute, so that the log handler can recognize repeats of the message.
	l.to.Log(context.Background(), level, "http: TLS handshake error", "from", from, "err", why)
	return len(p), nil
}
