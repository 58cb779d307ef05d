package settings

import (
	"errors"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/auth/certs"
	"github.com/strakefs/strake/internal/cluster/forward"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/textfile"
)

// Check returns an error if this node could not honour s. It changes nothing. It examines only the settings that
// would change, so that one bad setting does not block changes to all others.
func (x *Node) Check(s peer.Settings) error {
	was := x.Live.Now()
	now, err := x.Live.Own().With(s.Values)
	if _, before := x.Live.Own().With(x.Values()); err != nil && (before == nil || before.Error() != err.Error()) {
		return fsapi.InField(config.KeyOf(err), fsapi.Errorf(fsapi.Invalid, "together with its own configuration, %w", err))
	}
	if err := forward.CheckPorts(was, &now); err != nil || !s.Serves {
		return err
	}
	return x.checkFiles(was.Files(), &now)
}

// CheckFilesInUse returns an error, of one line for each, about the files that a leader's doors and alerts could not use now.
func (x *Node) CheckFilesInUse() error {
	now := x.Live.Now()
	unused := now.Files()
	maps.DeleteFunc(unused, func(key, _ string) bool {
		section, _, _ := strings.Cut(key, ".")
		if section == "tls" {
			return now.TLS.Mode == "files"
		}
		return !slices.Contains(config.Doors(), section) || now.ListenOf(section) != ""
	})
	return x.checkFiles(unused, now)
}

// checkFiles verifies that the files newly named in now are readable, and that changed certificates match their
// keys.
func (x *Node) checkFiles(was map[string]string, now *config.Config) error {
	var errs []error
	files := now.Files()
	for _, key := range slices.Sorted(maps.Keys(files)) {
		if files[key] == was[key] {
			continue
		}
		if err := x.checkReadable(files[key]); err != nil {
			errs = append(errs, fsapi.InField(key, fsapi.Errorf(fsapi.Invalid, "%s: %w (put the file there, readable by the server's user)", key, err)))
		}
	}
	if len(errs) > 0 {
		return errors.Join(errs...)
	}
	for _, cert := range slices.Sorted(maps.Keys(files)) {
		path := files[cert]
		stem, ok := strings.CutSuffix(cert, "cert")
		if key := stem + "key"; ok && (path != was[cert] || files[key] != was[key]) {
			section, _, _ := strings.Cut(cert, ".")
			errs = append(errs, fsapi.InField(cert, certs.CheckPair(section, path, files[key])))
		}
	}
	return errors.Join(errs...)
}

// checkReadable reads a file as the server will, with the same size limit.
func (x *Node) checkReadable(path string) error {
	f, err := x.fs.OpenFile(path, os.O_RDONLY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = textfile.ReadAll(f, path)
	return err
}
