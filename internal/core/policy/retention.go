package policy

import (
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/units"
)

// RetentionMode determines whether retention can be ended early, as in S3 Object Lock.
type RetentionMode string

// The modes. RetentionOff occurs only in policies, never on a file.
const (
	RetentionOff RetentionMode = "off"
	Governance   RetentionMode = "governance" // the superuser can override it explicitly
	Compliance   RetentionMode = "compliance" // it cannot be overridden
)

// DefaultGrace is the default of Retention.Grace.
const DefaultGrace = 5 * time.Minute

// Retention is a policy's write-once rule for new files. A file is committed when its last write permission is
// removed, or when it has been unchanged for Grace. It is then immutable for Period. The zero Retention
// inherits.
type Retention struct {
	Mode   RetentionMode
	Period time.Duration
	Grace  time.Duration
}

// On reports whether files are to be retained.
func (r Retention) On() bool { return r.Mode == Governance || r.Mode == Compliance }

// String is the text form: off, or MODE:PERIOD:GRACE; "" for the zero
// Retention.
func (r Retention) String() string {
	if !r.On() {
		return string(r.Mode)
	}
	s := string(r.Mode) + ":" + formatTrash(r.Period)
	if r.Grace != DefaultGrace {
		s += ":" + formatTrash(r.Grace)
	}
	return s
}

// maxRetention is the longest period: a hundred years.
const maxRetention = 36_525 * day

func parseRetention(v string) (Retention, bool) {
	if v == string(RetentionOff) {
		return Retention{Mode: RetentionOff}, true
	}
	mode, rest, _ := strings.Cut(v, ":")
	period, grace, has := strings.Cut(rest, ":")
	r := Retention{Mode: RetentionMode(mode), Grace: DefaultGrace}
	var ok bool
	if r.Period, ok = parseTrash(period); !ok || !r.On() || r.Period <= 0 || r.Period > maxRetention {
		return Retention{}, false
	}
	if has {
		if r.Grace, ok = parseTrash(grace); !ok || r.Grace <= 0 || r.Grace > maxRetention {
			return Retention{}, false
		}
	}
	return r, true
}

// Retained is the retention state of one file. The file cannot be changed, moved or deleted before Until, or
// while the legal hold Hold is on. The zero value protects nothing.
//
// The text form is "mode=compliance until=2027-01-01T00:00:00Z hold=on". All parts are optional, but mode and
// until must appear together.
type Retained struct {
	Mode  RetentionMode // Governance or Compliance; "": Until does not count
	Until time.Time
	Hold  bool
	// Period is given with a new retention whose Until was computed as now plus Period. The file then stays protected for
	// that long even if the date was behind. It is not part of the text form, and is zero in a retention that was read.
	Period time.Duration
	// SameEnd is given with a change that names no date, such as one of Hold, and so passes back the Until that was read.
	// An extension that is part of that Until can then still lapse. Like Period, it is not stored.
	SameEnd bool
}

// Override names the protections that a new Retained may weaken. Callers derive the new value from one that they have
// read, so with the zero Override a change fails rather than undo protection that was added meanwhile.
type Override struct {
	Governance bool // shorten or end a governance period
	Hold       bool // release a legal hold
}

// Active reports whether the retention period or a legal hold protects the file at now.
func (r Retained) Active(now time.Time) bool { return r.Hold || r.Timed(now) }

// Timed reports whether the retention period is still running at now. It ignores Hold.
func (r Retained) Timed(now time.Time) bool { return r.Mode != "" && now.Before(r.Until) }

// String is the text form.
func (r Retained) String() string {
	var parts []string
	if r.Mode != "" {
		parts = append(parts, "mode="+string(r.Mode), "until="+r.Until.UTC().Format(time.RFC3339Nano))
	}
	if r.Hold {
		parts = append(parts, "hold=on")
	}
	return strings.Join(parts, " ")
}

// ParseRetained parses the text form of a Retained. Its errors are fsapi.Invalid.
func ParseRetained(text string) (Retained, error) {
	var r Retained
	bad := func() (Retained, error) {
		return Retained{}, fsapi.Errorf(fsapi.Invalid, "%q is not a valid retention: "+
			"want mode=governance or mode=compliance with until=TIME as in 2027-01-01T00:00:00Z and before 2242, hold=on or hold=off",
			text)
	}
	seen := map[string]bool{}
	for _, pair := range strings.Fields(strings.ToLower(text)) {
		key, value, _ := strings.Cut(pair, "=")
		if seen[key] {
			return bad()
		}
		seen[key] = true
		switch key {
		case "mode":
			r.Mode = RetentionMode(value)
		case "until":
			t, err := units.ParseMoment(value, time.UTC)
			if err != nil || t.Unix() < 0 || t.Unix() > 1<<33 {
				return bad()
			}
			r.Until = t.UTC()
		case "hold":
			if value != "on" && value != "off" {
				return bad()
			}
			r.Hold = value == "on"
		default:
			return bad()
		}
	}
	if seen["mode"] != seen["until"] || seen["mode"] && r.Mode != Governance && r.Mode != Compliance {
		return bad()
	}
	return r, nil
}
