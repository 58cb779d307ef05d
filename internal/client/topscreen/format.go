package topscreen

import (
	"fmt"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/inert"
)

// ClientText returns a short label for a client. It omits empty fields and escapes control characters.
func ClientText(door, address string, uid *uint32, user, program string) string {
	var words []string
	for _, s := range []string{program, user} {
		if s != "" {
			words = append(words, inert.Name(s))
		}
	}
	if uid != nil && user == "" {
		words = append(words, fmt.Sprint("uid ", *uid))
	}
	if address != "" {
		words = append(words, address)
	}
	if door != "" {
		words = append(words, inert.Name(door))
	}
	return strings.Join(words, " ")
}

// Duration formats d in at most seven characters.
func Duration(d time.Duration) string {
	for _, u := range []struct {
		unit time.Duration
		name string
	}{{time.Second, "s"}, {time.Millisecond, "ms"}, {time.Microsecond, "µs"}} {
		if d >= u.unit {
			return fmt.Sprintf("%.*f%s", map[bool]int{true: 1, false: 0}[d < 100*u.unit], float64(d)/float64(u.unit), u.name)
		}
	}
	return fmt.Sprintf("%dns", d)
}
