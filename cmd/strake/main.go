// Command strake is the one binary: server, mounts, and the tools for both.
//
// It owns: the command line. Each subcommand is a file: flags in, a call of
// daemon or client, a print. It must hold no logic of its own.
//
// Exit codes: 0 done; 1 it failed; 2 the command line or configuration is
// wrong; 3 fsck, drill, extract or a member's status found problems; 130 interrupted. status --check has codes of its own.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"github.com/alecthomas/kong"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/sandbox"
)

// Exit codes beyond 0 and 1.
const (
	exitUsage       = 2
	exitProblems    = 3
	exitInterrupted = 130
)

// errProblems ends a command whose report already said what is wrong.
var errProblems = errors.New("problems were found")

// globals are the flags that every command takes.
type globals struct {
	Data      string `help:"Data directory of the server." type:"path" env:"STRAKE_DATA" default:"${data}"`
	Server    string `help:"Talk to the server at this address instead of the one on --data." env:"STRAKE_SERVER" placeholder:"URL"`
	Token     string `help:"Bearer token for --server." env:"STRAKE_TOKEN" placeholder:"TOKEN"`
	TokenFile string `help:"File that holds the bearer token for --server." type:"path" env:"STRAKE_TOKEN_FILE" placeholder:"FILE"`
	CA        string `name:"ca" help:"PEM certificates to trust besides the system's, for a --server with https://." type:"path" env:"STRAKE_CA" placeholder:"FILE"`
	JSON      bool   `name:"json" help:"Print JSON instead of text."`

	ctx   context.Context // ends when the command is to end
	end   *ending
	out   *printer
	group *groupNumber   // see inGroup; nil: all groups
	found *client.Client // once it was looked for
	typed []typedFlag    // see advice

	behind bool // another strake started this one in the background
	local  bool // the command takes a server that is not named for one on this machine, so it must not use a saved one
}

type cli struct {
	globals
	ShowVersion kong.VersionFlag `name:"version" help:"Print the version."`

	Init   initCmd   `cmd:"" group:"server" help:"Create a data directory without starting a server."`
	Serve  serveCmd  `cmd:"" group:"server" help:"Run the server in the foreground."`
	Setup  setupCmd  `cmd:"" group:"server" help:"Set the running server up, step by step: disks, NAS, bucket, copies, network, people and the recovery kit."`
	Mount  mountCmd  `cmd:"" group:"server" help:"Mount a volume, of the server here or, with --server, of one elsewhere."`
	Umount umountCmd `cmd:"" group:"server" help:"Unmount a volume, after everything is saved."`
	Status statusCmd `cmd:"" group:"server" help:"Show the state of the server; on a connected computer, whether it is connected and everything is saved."`

	Service  serviceCmd  `cmd:"" group:"server" help:"Run the server in the background on macOS, by launchd."`
	Flush    flushCmd    `cmd:"" group:"server" help:"Wait until everything written is durable. sync(1) does not do that for a mount."`
	Console  consoleCmd  `cmd:"" group:"server" help:"Print a link that signs in to the web console, once."`
	Network  networkCmd  `cmd:"" group:"server" help:"Open the server to the local network with HTTPS, or close it."`
	Config   configCmd   `cmd:"" group:"server" help:"Check, show and change the configuration."`
	Discover discoverCmd `cmd:"" group:"server" help:"Find servers that announce themselves in the local network."`

	Pair        pairCmd        `cmd:"" group:"devices" help:"Show a code with which a computer connects."`
	Connect     connectCmd     `cmd:"" group:"devices" help:"Connect this computer to a server with such a code, and mount the files, now and at each login."`
	Disconnect  disconnectCmd  `cmd:"" group:"devices" help:"Undo strake connect: unmount, give up the access and forget the server."`
	Offline     offlineCmd     `cmd:"" group:"devices" help:"Keep folders of this computer's mount readable without a network."`
	AppPassword appPasswordCmd `cmd:"" group:"devices" help:"Make a password for a phone, Finder or Explorer, which connect by WebDAV."`
	Client      clientCmd      `cmd:"" group:"devices" help:"List and remove paired computers and phones, and list mounts."`

	Ls      lsCmd      `cmd:"" group:"files" help:"List a directory."`
	Find    findCmd    `cmd:"" group:"files" help:"Find files and directories by name."`
	Cat     catCmd     `cmd:"" group:"files" help:"Print a file."`
	Put     putCmd     `cmd:"" group:"files" help:"Copy local files and directories in."`
	Get     getCmd     `cmd:"" group:"files" help:"Copy files and directories out."`
	Migrate migrateCmd `cmd:"" group:"files" help:"Copy local trees, or the buckets of an S3 server such as MinIO, in with all attributes; run it again to copy what has changed."`
	Sync    syncCmd    `cmd:"" group:"files" help:"Synchronize a directory of the volume with a local one, in either direction."`
	Mv      mvCmd      `cmd:"" group:"files" help:"Move or rename files and directories of the volume."`
	Cp      cpCmd      `cmd:"" group:"files" help:"Copy files and directories within the volume, at once, by sharing their content."`
	Mkdir   mkdirCmd   `cmd:"" group:"files" help:"Create directories."`
	Rm      rmCmd      `cmd:"" group:"files" help:"Remove files and directories (to the trash)."`
	Stat    statCmd    `cmd:"" group:"files" help:"Show the attributes of a path."`
	Du      duCmd      `cmd:"" group:"files" help:"Show the space that a subtree uses."`
	Info    infoCmd    `cmd:"" group:"files" help:"Show a path's type, size and effective storage policy."`
	Explain explainCmd `cmd:"" group:"files" help:"Show where every byte of a file is stored."`

	Volume     volumeCmd     `cmd:"" group:"storage" help:"Volumes."`
	Drive      driveCmd      `cmd:"" group:"storage" help:"Drives."`
	Cluster    clusterCmd    `cmd:"" group:"storage" help:"Manage a cluster: several machines whose disks serve one store. Most of these commands run on the leader or any voter."`
	Durability durabilityCmd `cmd:"" group:"storage" help:"Compute how likely data is to be lost within a year."`
	Pending    pendingCmd    `cmd:"" group:"storage" help:"List copies that are still to be written."`
	Policy     policyCmd     `cmd:"" group:"storage" help:"Storage policies of volumes, directories and files."`
	Quota      quotaCmd      `cmd:"" group:"storage" help:"Quotas of directories, users and groups."`
	Warmup     warmupCmd     `cmd:"" group:"storage" help:"Bring everything below a path to its hottest tier or the disk cache."`
	Evict      evictCmd      `cmd:"" group:"storage" help:"Remove evictable copies from a tier, for one path or all."`
	NBD        nbdCmd        `cmd:"" name:"nbd" group:"storage" help:"Disks for kernels and virtual machines, served by NBD."`
	Lock       lockCmd       `cmd:"" group:"storage" help:"File locks, taken through any protocol."`
	Versions   versionsCmd   `cmd:"" group:"storage" help:"List or restore the earlier versions of a file or folder."`
	Trash      trashCmd      `cmd:"" group:"storage" help:"Deleted files."`

	Snapshot  snapshotCmd  `cmd:"" group:"storage" help:"Snapshots of volumes."`
	Clone     cloneCmd     `cmd:"" group:"storage" help:"Copy a file or directory at once, by sharing its content."`
	Replica   replicaCmd   `cmd:"" group:"storage" help:"Site replicas: volumes that follow those of another site and can take over."`
	Retention retentionCmd `cmd:"" group:"storage" help:"Protect files from change and deletion for a time."`

	User         userCmd         `cmd:"" group:"users" help:"User accounts."`
	Folder       folderCmd       `cmd:"" group:"users" help:"Folders that are shared with people."`
	Access       accessCmd       `cmd:"" group:"users" help:"Show who can reach a file or folder, and why."`
	Group        groupCmd        `cmd:"" group:"users" help:"Groups of users."`
	AccessKey    accessKeyCmd    `cmd:"" group:"users" help:"Access keys, with which users sign in."`
	AccessPolicy accessPolicyCmd `cmd:"" group:"users" help:"Access policies, in the language of AWS IAM."`

	Top      topCmd      `cmd:"" group:"server" help:"Show live activity: operations, clients, drives, files, jobs."`
	Validate validateCmd `cmd:"" group:"files" help:"Write known data to any mount or directory, read it back and report errors."`
	Trace    traceCmd    `cmd:"" group:"server" help:"Trace file operations and requests to drives and buckets."`
	Notice   noticeCmd   `cmd:"" help:"Notices: events, and problems that need attention."`
	Link     linkCmd     `cmd:"" group:"users" help:"Share links, which let others read or send files without an account."`
	Samba    sambaCmd    `cmd:"" group:"users" help:"Serve the files by SMB, through this machine's Samba, with each user's own rights."`
	Audit    auditCmd    `cmd:"" group:"users" help:"Show the audit log, newest first."`
	dockerCmds
	csiCmds

	Kit     kitCmd     `cmd:"" group:"safety" help:"Recovery kits: one page with all that is needed when this machine is gone."`
	Recover recoverCmd `cmd:"" group:"safety" help:"Bring a store back on a new machine, with its recovery kit."`
	Extract extractCmd `cmd:"" group:"safety" help:"List and copy out files straight from drives or a bucket, without a server. Writes nothing to them."`

	Key   keyCmd   `cmd:"" group:"safety" help:"Keys and the password."`
	Token tokenCmd `cmd:"" name:"token" group:"safety" help:"Bearer tokens of the REST door."`
	Job   jobCmd   `cmd:"" group:"safety" help:"Background jobs: scrub, repair, evacuate, rebalance, relayout and more."`
	GC    gcCmd    `cmd:"" name:"gc" group:"safety" help:"Pack, compact and free unused space."`
	Fsck  fsckCmd  `cmd:"" group:"safety" help:"Check the metadata and data; works without a server."`
	Drill drillCmd `cmd:"" group:"safety" help:"Try a recovery without a drive, node or this machine, and list what would be lost. Changes nothing."`
	Meta  metaCmd  `cmd:"" group:"safety" help:"Dump, load and restore the metadata."`
	Debug debugCmd `cmd:"" group:"safety" help:"Inspect the on-disk formats."`
	Bench benchCmd `cmd:"" group:"safety" help:"Measure this installation."`

	Help       helpCmd       `cmd:"" group:"other" help:"Show the help of a command, with examples."`
	Version    versionCmd    `cmd:"" group:"other" help:"Print the version."`
	Completion completionCmd `cmd:"" group:"other" help:"Print a completion script for a shell."`
	Complete   completeCmd   `cmd:"" group:"other" hidden:"" help:"List paths of the volume for a completion script."`
	Docs       docsCmd       `cmd:"" group:"other" hidden:"" help:"Write the generated pages of the documentation."`
}

// behindEnv is set for the program that serves a mount in the background.
const behindEnv = "STRAKE_BEHIND"

func main() {
	sandbox.Main()
	os.Exit(run(helperArgs(os.Args)))
}

func run(args []string) int {
	ctx, end := newEnding()
	if len(args) == 0 {
		fmt.Fprint(os.Stdout, welcome)
		return 0
	}
	args = habits(respell(args))
	c, k, err := parse(args, ignoreUnnamedCommands(args))
	if err != nil {
		c, k, err = parse(args) // the message may suggest any command
	}
	if err != nil {
		return usage(onTerminal(os.Stderr), err)
	}
	c.ctx, c.end, c.out = ctx, end, newPrinter(c.JSON)
	c.group, c.typed = selectedGroup(k), serverFlags(k)
	c.behind = os.Getenv(behindEnv) != ""
	if err := volumePaths(&c.globals, k.Selected()); err != nil {
		return exitCode(ctx, err)
	}
	return exitCode(ctx, withCheck(k.Selected(), c.orLocked(k.Run(&c.globals))))
}

func parse(args []string, options ...kong.Option) (*cli, *kong.Context, error) {
	c := new(cli)
	parser, err := newParser(c, options...)
	if err != nil {
		return nil, nil, err
	}
	k, err := parser.Parse(args)
	return c, k, err
}

// ignoreUnnamedCommands leaves out the commands that args cannot select, unless they ask for help.
// Building the grammar of all commands takes half the time of a short one.
func ignoreUnnamedCommands(args []string) kong.Option {
	var unnamed []string
	named := false
	for _, f := range reflect.VisibleFields(reflect.TypeFor[cli]()) {
		if _, ok := f.Tag.Lookup("cmd"); !ok {
			continue
		}
		if slices.ContainsFunc(args, func(a string) bool { return strings.EqualFold(strings.ReplaceAll(a, "-", ""), f.Name) }) {
			named = true
		} else if _, flag := reflect.TypeFor[globals]().FieldByName(f.Name); !flag { // Token is both
			unnamed = append(unnamed, f.Name)
		}
	}
	if !named || slices.Contains(args, "--help") || slices.Contains(args, "-h") {
		return kong.IgnoreFields()
	}
	return kong.IgnoreFields(`^cli\.(` + strings.Join(unnamed, "|") + `)$`)
}

func newParser(c *cli, options ...kong.Option) (*kong.Kong, error) {
	k, err := kong.New(c, append(options,
		kong.Name("strake"),
		kong.Description("A file system on the disks, NAS and buckets that you own, which repairs itself."),
		kong.Vars{"data": defaultData(), "version": "strake " + api.Version()},
		kong.UsageOnError(),
		mappers(),
		kong.ConfigureHelp(kong.HelpOptions{Compact: true, NoExpandSubcommands: true}),
		kong.ExplicitGroups([]kong.Group{
			{Key: "server", Title: "Server:"},
			{Key: "devices", Title: "Computers and phones:"},
			{Key: "files", Title: "Files:"},
			{Key: "storage", Title: "Storage:"},
			{Key: "users", Title: "Users:"},
			{Key: "safety", Title: "Safety and upkeep:"},
			{Key: "other", Title: "Other:"},
		}),
	)...)
	if err == nil {
		addExamples(k.Model)
	}
	return k, err
}

func exitCode(ctx context.Context, err error) int {
	switch {
	case err == nil:
		return 0
	case errors.Is(err, errProblems):
		return exitProblems
	case errors.As(err, new(exitError)):
		return exitOf(err)
	case ctx.Err() != nil && fsapi.KindOf(err) == fsapi.Interrupted:
		fmt.Fprintln(os.Stderr, "strake: interrupted")
		return exitInterrupted
	}
	fmt.Fprintln(onTerminal(os.Stderr), "strake:", worded(err))
	if errors.Is(err, fsapi.Invalid) {
		return exitUsage
	}
	return 1
}

// defaultData is $XDG_DATA_HOME/strake, for root /var/lib/strake.
func defaultData() string {
	if d := os.Getenv("XDG_DATA_HOME"); d != "" {
		return filepath.Join(d, "strake")
	}
	if os.Getuid() == 0 {
		return "/var/lib/strake"
	}
	home, err := os.UserHomeDir()
	if err != nil {
		return "strake-data"
	}
	return userData(home)
}

// userData is the default data directory of the user with a home directory.
func userData(home string) string { return filepath.Join(home, ".local", "share", "strake") }

// exitError ends a command with an exit code of its own, after err has been printed;
// nil: the command has said all.
type exitError struct {
	code int
	err  error
}

func (e exitError) Error() string {
	if e.err == nil {
		return fmt.Sprintf("exit code %d", e.code)
	}
	return e.err.Error()
}

func (e exitError) Unwrap() error { return e.err }

// exitOf prints what an exitError has to say and returns its code.
func exitOf(err error) int {
	var e exitError
	errors.As(err, &e)
	if e.err != nil {
		fmt.Fprintln(os.Stderr, "strake:", e.err)
	}
	return e.code
}
