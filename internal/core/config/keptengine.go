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

// KeptEngine records the bucket or TiKV cluster in which 'strake recover' has found the store, so that the
// server then starts without flags.
type KeptEngine struct {
	Kind  string            `json:"kind"`
	URL   string            `json:"url"`
	Lease bool              `json:"single_writer_lease,omitempty"`
	Env   map[string]string `json:"env,omitempty"` // the keys of the bucket, by environment variable
}

// Apply sets the engine of c. It also copies Env into the process's environment, unless one of those variables
// is set already: keys from the operator may be newer.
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
		return nil // opening the data directory says what is wrong with it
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
