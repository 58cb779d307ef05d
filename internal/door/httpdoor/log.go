package httpdoor

import (
	"context"
	"log"
	"log/slog"
	"strings"
)

// ErrorLog is Options.Log for a log that gets the lines of net/http at a level. A client that hangs up during the TLS
// handshake is at slog.LevelDebug: health checks do so, and so does a client that asks all nodes and takes the first.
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
	// The address is not in the message, so that a log can tell that the message repeats itself.
	l.to.Log(context.Background(), level, "http: TLS handshake error", "from", from, "err", why)
	return len(p), nil
}
