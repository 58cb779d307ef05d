package main

type extractCmd struct {
	Kit string `arg:"" optional:"" help:"File with the recovery kit; '-' reads standard input. Without a kit, name a drive or bucket, and give the password."`

	To       string   `help:"Copy the files into this directory, as DIR/VOLUME/PATH; with --volume, as DIR/PATH. Run it again to continue." type:"path" placeholder:"DIR" xor:"action"`
	List     bool     `short:"l" help:"List the files. With neither this nor --to, the volumes and snapshots are listed." xor:"action"`
	Volume   string   `short:"V" help:"Only this volume (default: all)." placeholder:"NAME"`
	Snapshot string   `help:"Read this snapshot instead of the latest state." placeholder:"NAME"`
	Path     []string `in:"volume,serverless" help:"Only this file or directory, from the root of its volume. May be given several times." placeholder:"PATH" sep:"none"`
	Versions bool     `help:"Include the earlier versions of S3 objects."`

	Overwrite   bool `help:"Replace files in the destination that differ. Directories are never removed."`
	Verify      bool `help:"Compare the content of files in the destination even if size and modification time match."`
	KeepDamaged bool `help:"Save what can be read of a damaged file as NAME.strake-damaged, with zeros for the rest."`

	Drive    []string `help:"Where a drive is now: the path of its directory or the URL of its bucket. May be given several times." placeholder:"DIR|URL" sep:"none"`
	Bucket   string   `help:"The bucket of a store that was served with --bucket." placeholder:"URL"`
	History  string   `help:"Take the metadata and the keyring from this drive or metadata backup alone (default: the newest of all drives)." placeholder:"DIR|URL"`
	NoSearch bool     `help:"Read only the drives that are named here, and do not look for the others."`
	bucketKeyFlags
	PasswordFile string `help:"File that holds the password (default: STRAKE_PASSWORD, else ask)." type:"path" placeholder:"FILE" env:"STRAKE_PASSWORD_FILE"`
	KeyFile      string `help:"The key file, instead of a password." type:"path" placeholder:"FILE"`
	Config       string `help:"Configuration file (TOML) that names drives or a key service." type:"path" placeholder:"FILE"`
	TempDir      string `help:"Where to keep an encrypted copy of the metadata meanwhile (default: TMPDIR, else /var/tmp)." type:"path" placeholder:"DIR"`
}
