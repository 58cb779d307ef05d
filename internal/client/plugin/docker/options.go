package docker

import (
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/core/units"
)

// createOptions holds the parsed options of `docker volume create`. A zero field was not given.
type createOptions struct {
	volume   string // Strake volume; "" for the plugin's default
	path     string // absolute and clean; "" for a new directory in the catalog
	policy   string
	bytes    *int64
	inodes   *int64
	uid, gid *uint32
	mode     *uint32
}

// option parses one -o NAME=VALUE. set reports whether the value is valid.
type option struct {
	want string // describes the valid values in error messages
	set  func(w *createOptions, value string) bool
}

// options lists all options. "size" is an alias of "quota", for compatibility with other plugins.
var options = map[string]option{
	"volume": {"the name of a Strake volume", func(w *createOptions, v string) bool {
		w.volume = v
		return v != "" && !strings.ContainsAny(v, "/\x00")
	}},
	"path": {"a directory of the Strake volume, such as /media, or / for all of it", func(w *createOptions, v string) bool {
		w.path = path.Clean(v)
		return strings.HasPrefix(v, "/") && !strings.Contains(v, "\x00")
	}},
	"policy": {"a policy such as 'copies=hot:2 compression=zstd-9'", func(w *createOptions, v string) bool {
		w.policy = v
		return strings.TrimSpace(v) != ""
	}},
	"quota":  {"a size such as 10GiB", setSize},
	"size":   {"a size such as 10GiB", setSize},
	"inodes": {"a number of files", func(w *createOptions, v string) bool { return setPositive(&w.inodes, v) }},
	"uid":    {"the number of a user", func(w *createOptions, v string) bool { return setUint32(&w.uid, v, 10) }},
	"gid":    {"the number of a group", func(w *createOptions, v string) bool { return setUint32(&w.gid, v, 10) }},
	"mode":   {"permissions such as 0770", func(w *createOptions, v string) bool { return setUint32(&w.mode, v, 8) && *w.mode <= 0o7777 }},
}

func setSize(w *createOptions, v string) bool {
	s, err := units.ParseSize(v)
	n := int64(s)
	w.bytes = &n
	return err == nil && n > 0
}

func setPositive(to **int64, v string) bool {
	n, err := strconv.ParseInt(v, 10, 64)
	*to = &n
	return err == nil && n > 0
}

func setUint32(to **uint32, v string, base int) bool {
	n, err := strconv.ParseUint(v, base, 32)
	u := uint32(n)
	*to = &u
	return err == nil
}

// validName matches the volume names that Docker accepts.
var validName = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9_.-]*$`)

// parseOptions validates the name and options of a new Docker volume. It returns fsapi.Invalid on failure.
func parseOptions(name string, given map[string]string) (w createOptions, err error) {
	if !validName.MatchString(name) || len(name) > 200 {
		return w, fsapi.Errorf(fsapi.Invalid, "%q is not a valid volume name: want letters, digits and _.-, "+
			"the first a letter or digit, at most 200", name)
	}
	for _, k := range slices.Sorted(maps.Keys(given)) {
		o, ok := options[k]
		if !ok {
			return w, fsapi.Errorf(fsapi.Invalid, "there is no option %q; there are %s",
				k, strings.Join(slices.Sorted(maps.Keys(options)), ", "))
		}
		if !o.set(&w, given[k]) {
			return w, fsapi.Errorf(fsapi.Invalid, "option %s=%s: want %s", k, given[k], o.want)
		}
	}
	if given["quota"] != "" && given["size"] != "" && given["quota"] != given["size"] {
		return w, fsapi.Errorf(fsapi.Invalid, "options quota and size are synonyms, but have different values: give only one")
	}
	if w.policy != "" {
		if _, err := policy.ParseChange(w.policy); err != nil {
			return w, fsapi.Errorf(fsapi.Invalid, "option policy: %w", err)
		}
	}
	return w, nil
}
