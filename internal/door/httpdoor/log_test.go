package httpdoor

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
)

// records is a log that hands over each line.
type records struct {
	slog.Handler
	lines chan slog.Record
}

func (records) Enabled(context.Context, slog.Level) bool { return true }

func (r records) Handle(_ context.Context, line slog.Record) error {
	r.lines <- line
	return nil
}

// A client that hangs up before the handshake is no warning. One that speaks no TLS is.
func TestErrorLog(t *testing.T) {
	log := records{slog.DiscardHandler, make(chan slog.Record, 2)}
	s := httptest.NewUnstartedServer(http.NotFoundHandler())
	s.Config.ErrorLog = ErrorLog(slog.New(log), slog.LevelWarn)
	s.StartTLS()
	defer s.Close()
	for sent, want := range map[string]slog.Level{"": slog.LevelDebug, "SSH-2.0-client\r\n": slog.LevelWarn} {
		c, err := net.Dial("tcp", s.Listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := io.WriteString(c, sent); err != nil {
			t.Fatal(err)
		}
		_ = c.Close()
		if line := <-log.lines; line.Level != want || line.Message != "http: TLS handshake error" {
			t.Errorf("after %q: %v %s", sent, line.Level, line.Message)
		}
	}
}
