package identity

import (
	"bytes"
	"fmt"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Attachment is a drive's clean-shutdown marker. It is stored as text, like an Identity:
//
//	strake attachment 1
//	state dirty
//	since 2026-01-02T03:04:05Z
//	crc32c 89abcdef
//
// state is clean or dirty, and since is when it was entered. After a crash, only data written to a dirty drive after
// since can have been lost silently.
type Attachment struct {
	Clean bool
	Since time.Time // to the second
}

func (a Attachment) state() string {
	if a.Clean {
		return "clean"
	}
	return "dirty"
}

// AppendAttachment appends the text form.
func AppendAttachment(dst []byte, a Attachment) []byte {
	start := len(dst)
	dst = fmt.Appendf(dst, "strake attachment %d\nstate %s\nsince %s\n", version, a.state(), a.Since.UTC().Truncate(time.Second).Format(time.RFC3339))
	return appendChecksum(dst, start)
}

// ParseAttachment parses the text form. It returns the errors of Parse.
func ParseAttachment(b []byte) (Attachment, error) {
	lines, err := parseLines(b, "attachment")
	if err != nil {
		return Attachment{}, err
	}
	if len(lines) != 3 {
		return Attachment{}, fsapi.Errorf(fsapi.Corrupt, "drive identity: %d lines of an attachment, want 3", len(lines))
	}
	a := Attachment{Clean: lines[1] == "state clean"}
	a.Since, err = time.Parse(time.RFC3339, strings.TrimPrefix(lines[2], "since "))
	// Accept only the canonical encoding.
	if err != nil || !bytes.Equal(AppendAttachment(nil, a), b) {
		return Attachment{}, fsapi.Errorf(fsapi.Corrupt, "drive identity: malformed attachment")
	}
	return a, nil
}
