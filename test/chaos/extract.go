package chaos

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/backend/object/url"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/ops/extract"
	"github.com/strakefs/strake/internal/store/recovery"
)

// extractOneIn says how seldom a recovery is also tried with 'strake extract', which is slow because it needs real files.
const extractOneIn = 6

// extract runs 'strake extract' on real copies of the drives that are left.
func (s *sim) extract() (_ found, err error) {
	temp, err := os.MkdirTemp("", "strake-chaos-")
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(temp)) }()
	cfg := s.options.Config
	cfg.Keys.File = filepath.Join(temp, "key")
	req := extract.Request{Source: recovery.SourceRequest{Config: cfg, NoSearch: true}, TempDir: temp, Volume: cfg.Volume.Name, To: filepath.Join(temp, "out")}
	if err := exportFile(s.disks.system, s.options.Config.Keys.File, cfg.Keys.File); err != nil {
		return nil, err
	}
	for _, d := range s.ownedDrives() {
		where, err := s.exportDrive(d, filepath.Join(temp, d.name))
		if err != nil {
			return nil, err
		}
		req.Source.Drives = append(req.Source.Drives, where)
	}
	all := found{}
	_, err = extract.Run(s.ctx, req, func(e extract.Event) error {
		if p := e.Problem; p != nil {
			all[strings.TrimPrefix(p.Path, "/")] = foundFile{err: errors.New(p.Detail)}
		}
		if e.Note != "" {
			s.logf("extract says: %s", e.Note)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return all, fs.WalkDir(os.DirFS(req.To), ".", func(name string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			data, err := os.ReadFile(filepath.Join(req.To, name))
			all[name] = foundFile{data, err}
		}
		return err
	})
}

// exportDrive copies a drive to a real directory. It returns the path or URL of the copy.
func (s *sim) exportDrive(d *simDrive, dir string) (where string, err error) {
	if d.bucket == nil {
		return dir, walkDisk(s.disks.drives, d.where, func(name string) error {
			return exportFile(s.disks.drives, name, dir+strings.TrimPrefix(name, d.where))
		})
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		return "", err
	}
	where = "file://" + dir
	to, err := url.All().Open(s.ctx, where, url.Secrets{}, provider.Options{})
	if err != nil {
		return "", err
	}
	err = walkBucket(s.ctx, d.bucket, func(key string) error {
		data, err := readObject(s.ctx, d.bucket, key)
		if err == nil {
			_, err = object.PutBytes(s.ctx, to, key, data, object.Condition{})
		}
		return err
	})
	return where, errors.Join(err, to.Close())
}

func exportFile(from osfs.FS, name, to string) error {
	data, err := osfs.ReadFile(from, name)
	if err == nil {
		err = os.MkdirAll(filepath.Dir(to), 0o700)
	}
	if err != nil {
		return err
	}
	return os.WriteFile(to, data, 0o600)
}
