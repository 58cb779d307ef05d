package s3

import (
	"encoding/xml"
	"maps"
	"net/http"
	"time"

	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// A copy, or the completion of an upload, takes time in proportion to the object, and clients give up on a silent
// connection after 30 or 60 seconds. Like AWS, the door then sends status 200 early, and white space until the result
// is known. A later failure is reported in the body, which clients expect only of these operations. CopyObject breaks
// the connection instead: minio-go long took any XML there for a success, and mc mv then deletes the source.

const keepAliveInterval = 10 * time.Second

// earlyReply is the state of a response that may begin before its result is known.
type earlyReply struct {
	allowed      bool
	abortOnError bool   // once sent, a failure breaks the connection
	sent         bool   // the status, the headers and the XML declaration
	version      string // the id in those headers, which the new object must get; "": none
}

// keepAliveDuring runs work, which must not use q.w, and keeps the client waiting if the operation allows that. The
// headers describe the encryption of rec, and a version id unless that is "".
func keepAliveDuring(q *request, rec *record, version string, work func() error) error {
	if !q.early.allowed {
		return work()
	}
	header := http.Header{"Content-Type": {"application/xml"}, "X-Accel-Buffering": {"no"}}
	if rec.setEncryptionHeaders(header); version != "" {
		header.Set("X-Amz-Version-Id", version)
	}
	early, done, stopped := q.early, make(chan struct{}), make(chan struct{})
	w, tick := q.w, time.NewTicker(q.keepAliveInterval)
	defer func() {
		tick.Stop()
		close(done)
		<-stopped
		q.early = early
	}()
	go func() {
		defer close(stopped)
		for {
			select {
			case <-done:
				return
			case <-tick.C:
			}
			text := " "
			if !early.sent {
				maps.Copy(w.Header(), header)
				early.sent, early.version, text = true, version, xml.Header
			}
			if sendNow(w, []byte(text)) != nil {
				return // the server cancels the request
			}
		}
	}()
	return work()
}

// nextVersionID returns an id for the version after the one named newest, or "" if that will be the null version.
func nextVersionID(q *request, newest string) string {
	if !q.early.allowed || !q.bucket.settings.versioningEnabled() {
		return ""
	}
	return objectmeta.NewVersionName(q.opts.Clock.Now(), newest, false)
}

// sendNow writes and flushes part of a response body, within ioTimeout.
func sendNow(w http.ResponseWriter, text []byte) error {
	conn := http.NewResponseController(w)
	_ = conn.SetWriteDeadline(ioDeadline(true)) // not every connection supports deadlines
	defer func() { _ = conn.SetWriteDeadline(ioDeadline(false)) }()
	if _, err := w.Write(text); err != nil {
		return err
	}
	return conn.Flush()
}
