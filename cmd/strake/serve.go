package main

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/memory"
)

// configFlags choose the configuration of commands that open a data directory.
type configFlags struct {
	Config       string `help:"Configuration file (TOML)." type:"path" placeholder:"FILE"`
	PasswordFile string `help:"File that holds the password (default: the generated one in the data directory)." type:"path" placeholder:"FILE" env:"STRAKE_PASSWORD_FILE"`
	Bucket       string `help:"Keep everything in this bucket ('s3://BUCKET/PREFIX'); --data then has a cache, and unsent changes." placeholder:"URL"`
	TiKV         string `name:"tikv" help:"Experimental: keep the metadata in this TiKV cluster ('tikv://PD:2379/NAME', see docs/cluster/groups.md)." placeholder:"URL"`
	Lease        bool   `name:"single-writer-lease" help:"Use a lease if the bucket does not support conditional writes. This is weaker: see docs/guides/buckets.md."`
}

// load reads the configuration; flags win over the file.
func (f configFlags) load(g *globals) (config.Config, error) {
	cfg, err := f.loadToServe(g)
	if err == nil {
		createForStoreOwner(cfg.Data.Dir)
	}
	return cfg, err
}

// loadToServe is load for a server, whose files are its own.
func (f configFlags) loadToServe(g *globals) (config.Config, error) {
	var kind, url string
	switch {
	case f.TiKV != "":
		kind, url = "tikv", f.TiKV
	case f.Bucket != "":
		kind, url = "bucket", f.Bucket
	}
	cfg, err := config.LoadWithEngine(f.Config, os.Getenv, kind, url)
	if err != nil {
		return cfg, err
	}
	printWarning(cfg.Warnings.Error())
	cfg.FitMachine(memory.ReadMachine())
	if cfg.Data.Dir == "" || g.Data != defaultData() {
		cfg.Data.Dir = g.Data
	}
	cfg.Engine.Lease = cfg.Engine.Lease || f.Lease
	if f.PasswordFile != "" {
		cfg.Data.PasswordFile = f.PasswordFile
	}
	if cfg.Data.Dir, err = filepath.Abs(cfg.Data.Dir); err != nil {
		return cfg, err
	}
	if err := cfg.RecallEngine(); err != nil {
		return cfg, err
	}
	if cfg.RecallEndpoint(os.Getenv) {
		printWarning("AWS_ENDPOINT is ignored, because " + cfg.Data.Dir + " was first used without it. " +
			"If the bucket is there, add ?endpoint=URL to its address")
	}
	if err := cfg.Validate(); err != nil {
		return cfg, err
	}
	if cfg.Memory.Limit < memory.Usual { // for offline commands; a server sets its own limit later
		memory.LimitRuntime(int64(cfg.Memory.Limit))
	}
	return cfg, nil
}

type serveCmd struct {
	URL string `arg:"" optional:"" name:"url" placeholder:"URL" help:"Bucket to keep everything in, as with --bucket."`
	configFlags
	Mount         string        `help:"Directory to mount the default volume at." type:"path" placeholder:"DIR"`
	Volume        string        `help:"Volume to mount (default: the default one)."`
	Drive         []string      `help:"Directory to use as a drive, with the defaults of a [[drive]] in the configuration. Its last part is created if missing. May be given several times." placeholder:"[NAME=]PATH"`
	Listen        string        `help:"Address of the console and the REST API ('off': only the socket in the data directory)." placeholder:"HOST:PORT"`
	ReadOnly      bool          `help:"Only follow what another server writes to the bucket."`
	WaitForWriter bool          `help:"With --bucket: wait until other servers that have this flag have stopped, instead of taking the bucket over." env:"STRAKE_WAIT_FOR_WRITER"`
	WriterTimeout time.Duration `help:"With --wait-for-writer: how long a server may be silent before the next one takes over. Give all the same value." default:"1m" env:"STRAKE_WRITER_TIMEOUT"`
	AllowOther    *bool         `help:"Let other users access the mount (default: yes, if the system allows it)." negatable:""`
	Options       string        `help:"Mount options, as for mount(8): ro, suid, dev, noexec, noatime." short:"o" placeholder:"LIST"`
}

// bucketArgument takes the argument as the value of --bucket.
func (c *serveCmd) bucketArgument() error {
	switch {
	case c.URL == "":
		return nil
	case !strings.Contains(c.URL, "://"):
		return fsapi.Errorf(fsapi.Invalid, "%q is not the URL of a bucket, such as s3://BUCKET/PREFIX. "+
			"Give a data directory with --data, a mount point with --mount, and a configuration file with --config", c.URL)
	case c.TiKV != "" || c.Bucket != "" && c.Bucket != c.URL:
		return fsapi.Errorf(fsapi.Invalid, "the store is named twice: give the URL, --bucket or --tikv")
	}
	c.Bucket = c.URL
	return nil
}

// drives appends the drives of --drive to the configuration.
func (c *serveCmd) drives(cfg *config.Config) error {
	for _, text := range c.Drive {
		name, path, ok := strings.Cut(text, "=")
		if !ok || strings.Contains(name, "/") {
			name, path = "", text
		}
		path, err := drivePath(path)
		if err != nil {
			return err
		}
		name = cmp.Or(name, filepath.Base(path))
		cfg.Drives, cfg.Typed = append(cfg.Drives, config.NewDrive(name, path)), append(cfg.Typed, path)
	}
	return nil
}

// fuseConf is the configuration file of fusermount(1).
const fuseConf = "/etc/fuse.conf"

// mayAllowOther reports whether a user may mount with the option allow_other. Requesting it without that right
// makes the mount fail.
func mayAllowOther(uid int) bool {
	if uid == 0 {
		return true
	}
	b, _ := os.ReadFile(fuseConf) // a missing file grants nothing
	return slices.ContainsFunc(strings.Split(string(b), "\n"), func(line string) bool { return strings.TrimSpace(line) == "user_allow_other" })
}

type initCmd struct {
	configFlags
	Unencrypted bool `help:"Keep the default volume unencrypted."`
}

type versionCmd struct{}

func (c *versionCmd) Run(g *globals) error {
	return g.out.value(map[string]string{"version": api.Version()}, func(w io.Writer) { fmt.Fprintln(w, "strake", api.Version()) })
}
