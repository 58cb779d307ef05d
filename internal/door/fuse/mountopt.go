package fuse

import (
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/units"
)

// switches returns the boolean mount options, each of which the prefix "no" turns off (mount(8)).
func switches() map[string]func(o *Options, on bool) {
	return map[string]func(o *Options, on bool){
		"suid":        func(o *Options, on bool) { o.Suid = on },
		"dev":         func(o *Options, on bool) { o.Dev = on },
		"exec":        func(o *Options, on bool) { o.NoExec = !on },
		"atime":       func(o *Options, on bool) { o.NoAtime = !on },
		"diratime":    func(o *Options, on bool) { o.NoDirAtime = !on },
		"dirleases":   func(o *Options, on bool) { o.NoDirLeases = !on },
		"allow_other": func(o *Options, on bool) { o.AllowOther = on },
	}
}

// ignored reports whether an option only restates a default, or is meant for mount(8) or systemd, which pass it on.
func ignored(word string) bool {
	switch word {
	case "", "defaults", "default_permissions", "relatime", "nostrictatime", "lazytime", "nolazytime",
		"auto", "noauto", "user", "nouser", "users", "owner", "group",
		"nofail", "_netdev", "acl", "user_xattr", "nomand", "iversion", "noiversion":
		return true
	}
	return strings.HasPrefix(word, "x-") || strings.HasPrefix(word, "X-") || strings.HasPrefix(word, "comment=")
}

// refusal explains why an option is not supported, and what to do instead.
func refusal(word string) string {
	switch name, _, _ := strings.Cut(word, "="); name {
	case "strictatime", "norelatime":
		return "access times follow the storage policy. Leave it out, and run: strake policy set / atime=strictatime"
	case "noacl", "nouser_xattr":
		return "ACLs and extended attributes are always on. Leave it out"
	case "dirsync":
		return "a change of a directory is durable after fsync of the directory. Leave it out; sync makes writes to files durable at once"
	case "umask", "dmask", "fmask":
		return "files have their own modes. Leave it out, and use chmod"
	case "uid", "gid":
		return "files have their own owners. Leave it out, and use chown, or mount as a user with --user"
	}
	return "it is not one of ro, rw, sync, async, fsname=NAME, plain_cache=SIZE, restart_timeout=DURATION, " +
		"or of these, each also with no before it: suid, dev, exec, atime, diratime, dirleases, allow_other"
}

// Set applies a comma-separated list of options in the syntax of mount(8) and fstab(5). A later option
// overrides an earlier one. It returns fsapi.Invalid for an unsupported option.
func (o *Options) Set(list string) error {
	for word := range strings.SplitSeq(list, ",") {
		word = strings.TrimSpace(word)
		if ignored(word) {
			continue
		}
		if word == "ro" || word == "rw" {
			o.ReadOnly = word == "ro"
			continue
		}
		if word == "sync" || word == "async" {
			o.Sync = word == "sync"
			continue
		}
		if name, ok := strings.CutPrefix(word, "fsname="); ok {
			o.Name = name
			continue
		}
		if size, ok := strings.CutPrefix(word, "plain_cache="); ok {
			n, err := units.ParseSize(size)
			if err != nil {
				return fsapi.Wrap(fsapi.Invalid, err, "mount option plain_cache")
			}
			o.PlainCache = int64(n)
			continue
		}
		if text, ok := strings.CutPrefix(word, "restart_timeout="); ok {
			d, err := time.ParseDuration(text)
			if err != nil || d < 0 {
				return fsapi.Errorf(fsapi.Invalid, "mount option %q: give a duration such as 90s or 5m, or 0", word)
			}
			o.Restart.Timeout = d
			continue
		}
		name, off := strings.CutPrefix(word, "no")
		set, ok := switches()[name]
		if !ok {
			return fsapi.Errorf(fsapi.Invalid, "mount option %q: %s", word, refusal(word))
		}
		set(o, !off)
	}
	return nil
}

// validate checks that the process has the privileges for the options, and that they fit together.
func (o *Options) validate() error {
	if os.Geteuid() != 0 && (o.Suid || o.Dev) {
		return fsapi.Errorf(fsapi.NotPermitted, "the mount options suid and dev need a server that runs as root: leave them out, or start it as root")
	}
	switch {
	case o.PlainCache == 0:
	case os.Geteuid() != 0:
		return fsapi.Errorf(fsapi.NotPermitted, "the mount option plain_cache needs a server that runs as root: leave it out, or start it as root")
	case !o.ReadOnly:
		return fsapi.Errorf(fsapi.Invalid, "the mount option plain_cache is for read-only mounts: add ro")
	case o.Shared || o.PlainDir == "":
		return fsapi.Errorf(fsapi.NotSupported, "the mount option plain_cache works on the machine of the server only: leave it out")
	}
	return nil
}

// fusermountOptions converts o to the options of fusermount(1), which adds nosuid and nodev itself.
func fusermountOptions(o *Options) []string {
	words := []string{"default_permissions", "subtype=strake", "fsname=" + escape(o.Name), fmt.Sprintf("max_read=%d", o.MaxWrite)}
	for _, f := range []struct {
		on   bool
		word string
	}{{o.AllowOther, "allow_other"}, {o.NoExec, "noexec"}, {o.NoAtime, "noatime"}, {o.ReadOnly, "ro"}, {o.Sync, "sync"}} {
		if f.on {
			words = append(words, f.word)
		}
	}
	return words
}

// escape quotes the commas and backslashes in the value of a fusermount option.
func escape(word string) string {
	return strings.NewReplacer(`\`, `\\`, ",", `\,`).Replace(word)
}
