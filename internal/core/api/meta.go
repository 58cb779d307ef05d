package api

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file carries values through JSON that it cannot represent: extreme times, and names that are not valid UTF-8.

// FarTimes holds, by JSON field name, the times outside the range of RFC 3339 (years 0 to 9999). The fields themselves are clamped
// to that range. A value is Unix time as SECONDS.NANOSECONDS, as `date +%s.%N` prints it and `touch -d @` accepts it.
type FarTimes map[string]string

// The first and the last second of RFC 3339.
const (
	firstSecond = -62167219200
	lastSecond  = 253402300799
)

// ClampTime limits t to the range that RFC 3339, and so JSON and HTTP, can represent. A changed result is in UTC.
func ClampTime(t time.Time) time.Time {
	switch s := t.Unix(); {
	case s < firstSecond:
		return time.Unix(firstSecond, 0).UTC()
	case s > lastSecond:
		return time.Unix(lastSecond, 999999999).UTC()
	}
	if y := t.Year(); y < 0 || y > 9999 { // in its zone only
		return t.UTC()
	}
	return t
}

// clamp limits *t with ClampTime and, if that changes it, stores the exact value under name.
func (f *FarTimes) clamp(name string, t *time.Time) {
	near := ClampTime(*t)
	if !near.Equal(*t) {
		if *f == nil {
			*f = FarTimes{}
		}
		(*f)[name] = formatFar(*t)
	}
	*t = near
}

// formatFar rounds the seconds down and keeps the nanoseconds positive, as Linux does before 1970.
func formatFar(t time.Time) string { return fmt.Sprintf("%d.%09d", t.Unix(), t.Nanosecond()) }

func parseFar(text string) (time.Time, error) {
	sec, nsec, _ := strings.Cut(text, ".")
	s, err := strconv.ParseInt(sec, 10, 64)
	n, nerr := strconv.ParseUint(nsec, 10, 32)
	if err != nil || nerr != nil || len(nsec) != 9 {
		return time.Time{}, fsapi.Errorf(fsapi.Invalid, "%q is not SECONDS.NANOSECONDS with nine digits after the point", text)
	}
	return time.Unix(s, int64(n)).UTC(), nil
}

// restore sets *t to the exact value stored under name, if there is one.
func (f FarTimes) restore(name string, t *time.Time) error {
	text, ok := f[name]
	if !ok {
		return nil
	}
	far, err := parseFar(text)
	if err != nil {
		return fsapi.Wrap(fsapi.Invalid, err, "far_times: "+name)
	}
	*t = far
	return nil
}

// TimeText formats t for a header: as RFC 3339 if possible, otherwise like a value of FarTimes.
func TimeText(t time.Time) string {
	if !ClampTime(t).Equal(t) {
		return formatFar(t)
	}
	return t.UTC().Format(time.RFC3339Nano)
}

// ParseTime reads what TimeText wrote.
func ParseTime(text string) (time.Time, error) {
	if t, err := time.Parse(time.RFC3339Nano, text); err == nil {
		return t, nil
	}
	return parseFar(text)
}

// RawIfNotUTF8 returns the bytes of s if it is not valid UTF-8, and nil otherwise.
func RawIfNotUTF8(s string) []byte {
	if utf8.ValidString(s) {
		return nil
	}
	return []byte(s)
}

// TextOrRaw is the inverse of RawIfNotUTF8: it returns raw if that is set, and s otherwise.
func TextOrRaw(s string, raw []byte) string {
	if raw != nil {
		return string(raw)
	}
	return s
}

// RawXattr is an extended attribute whose name is not valid UTF-8. Both fields are base64 in JSON.
type RawXattr struct {
	Name  []byte `json:"name"`
	Value []byte `json:"value"`
}

// plainMeta is Meta without its JSON methods.
type plainMeta Meta

type timeField struct {
	name string
	t    *time.Time
}

// times returns the fields that FarTimes can hold.
func (m *plainMeta) times() [4]timeField {
	return [4]timeField{{"atime", &m.Atime}, {"mtime", &m.Mtime}, {"ctime", &m.Ctime}, {"btime", &m.Btime}}
}

// MarshalJSON implements json.Marshaler. It moves values that JSON cannot represent to FarTimes and RawXattrs.
func (m Meta) MarshalJSON() ([]byte, error) {
	p := plainMeta(m)
	p.FarTimes, p.RawXattrs = nil, nil
	for _, f := range p.times() {
		p.FarTimes.clamp(f.name, f.t)
	}
	for name := range m.Xattrs {
		if !utf8.ValidString(name) {
			p.splitXattrs()
			break
		}
	}
	return json.Marshal(&p)
}

func (m *plainMeta) splitXattrs() {
	all := m.Xattrs
	m.Xattrs = map[string][]byte{}
	for name, v := range all {
		if utf8.ValidString(name) {
			m.Xattrs[name] = v
		} else {
			m.RawXattrs = append(m.RawXattrs, RawXattr{[]byte(name), v})
		}
	}
}

// UnmarshalJSON implements json.Unmarshaler. It merges FarTimes and RawXattrs into the other fields.
func (m *Meta) UnmarshalJSON(b []byte) error {
	p := (*plainMeta)(m)
	if err := json.Unmarshal(b, p); err != nil {
		return err
	}
	for _, f := range p.times() {
		if err := p.FarTimes.restore(f.name, f.t); err != nil {
			return err
		}
	}
	for _, x := range p.RawXattrs {
		if p.Xattrs == nil {
			p.Xattrs = map[string][]byte{}
		}
		p.Xattrs[string(x.Name)] = x.Value
	}
	p.FarTimes, p.RawXattrs = nil, nil
	return nil
}

// SetTimes sets both times, which may be outside the range of RFC 3339.
func (b *BatchOp) SetTimes(atime, mtime time.Time) {
	b.FarTimes = nil
	b.FarTimes.clamp("atime", &atime)
	b.FarTimes.clamp("mtime", &mtime)
	b.Atime, b.Mtime = &atime, &mtime
}

// SetMtime is SetTimes for the modification time only.
func (b *BatchOp) SetMtime(t time.Time) {
	b.FarTimes = nil
	b.FarTimes.clamp("mtime", &t)
	b.Mtime = &t
}

// Times returns the exact times to set. Nil means unchanged.
func (b *BatchOp) Times() (atime, mtime *time.Time, err error) {
	for _, t := range []struct {
		name string
		from *time.Time
		to   **time.Time
	}{{"atime", b.Atime, &atime}, {"mtime", b.Mtime, &mtime}} {
		if _, far := b.FarTimes[t.name]; !far {
			*t.to = t.from
			continue
		}
		*t.to = new(time.Time)
		if err := b.FarTimes.restore(t.name, *t.to); err != nil {
			return nil, nil, err
		}
	}
	return atime, mtime, nil
}

// typeNames are the names of file types in JSON.
var typeNames = map[fsapi.FileType]string{
	fsapi.TypeRegular: "file", fsapi.TypeDirectory: "directory", fsapi.TypeSymlink: "symlink",
	fsapi.TypeCharDev: "chardev", fsapi.TypeBlockDev: "blockdev", fsapi.TypeFIFO: "fifo", fsapi.TypeSocket: "socket",
}

// TypeName returns the name of a file type, as in Meta.Type; "" for an unknown type.
func TypeName(t fsapi.FileType) string { return typeNames[t] }

// TypeNamed is the inverse of TypeName; 0 for an unknown name.
func TypeNamed(name string) fsapi.FileType {
	for t, n := range typeNames {
		if n == name {
			return t
		}
	}
	return 0
}
