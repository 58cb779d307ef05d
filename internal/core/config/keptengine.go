package config

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/strakefs/strake/internal/core/ditto"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// KeptEngineFile is the name of the file in a data directory that holds a KeptEngine as JSON.
const KeptEngineFile = "engine.json"

// KeptEngine says where a store is that 'strake recover' has found in a bucket or in TiKV, so that a server
// starts without being told.
type KeptEngine struct {
	Kind  string            `json:"kind"`
	URL   string            `json:"url"`
	Lease bool              `json:"single_writer_lease,omitempty"`
	Env   map[string]string `json:"env,omitempty"` // the keys of the bucket, by environment variable
}

// Apply sets the engine of c. It puts Env into the environment of the process, unless one of these variables is
// set: keys that are given may be newer.
func (e *KeptEngine) Apply(c *Config) error {
	c.Engine.Kind, c.Engine.URL, c.Engine.Lease = e.Kind, e.URL, c.Engine.Lease || e.Lease
	for name := range e.Env {
		if os.Getenv(name) != "" {
			return nil
		}
	}
	for name, value := range e.Env {
		if err := os.Setenv(name, value); err != nil {
			return fsapi.Wrap(fsapi.Invalid, err, "set "+name)
		}
	}
	return nil
}

// RecallEngine applies the KeptEngine of the data directory, if there is one and c names no other.
func (c *Config) RecallEngine() error {
	path := filepath.Join(c.Data.Dir, KeptEngineFile)
	s := ditto.JSON(ditto.Disk{FS: osfs.OS{}}, path).Load()
	if _, err := os.Stat(s.Source); err != nil && !errors.Is(s.Err, fsapi.Corrupt) {
		return nil //nolint:nilerr // opening the data directory says what is wrong with it
	}
	var e KeptEngine
	b, err := s.Data, s.Err
	if errors.Is(err, fs.ErrPermission) {
		return fsapi.Wrap(fsapi.Access, err, "read where the store is")
	}
	if err == nil {
		err = json.Unmarshal(b, &e)
	}
	if err != nil {
		return fsapi.Errorf(fsapi.Corrupt, "%s cannot be read: delete it and its copy, and name the store with --bucket or --tikv (%w)", path, err)
	}
	if c.Engine.Shared() && c.Engine.URL != e.URL {
		return nil
	}
	return e.Apply(c)
}
