package main

type spoolCmd struct {
	List    spoolListCmd    `cmd:"" default:"1" help:"List the remote mounts, and the files that they have not sent. It needs no server. It exits with 3 unless everything is saved."`
	Extract spoolExtractCmd `cmd:"" help:"Decrypt the unsent files of a server that is gone for good. They stay on this machine, and no mount sends them any more."`
	Sync    spoolSyncCmd    `cmd:"" hidden:"" help:"Save what was written to one mount, for the container plugins."`
	Sources spoolSourcesCmd `cmd:"" hidden:"" help:"List the ended mounts with unsent files, for the plugins."`
	Umount  spoolUmountCmd  `cmd:"" hidden:"" help:"Act as the helper of umount(8)."`
}

type spoolListCmd struct{}

type spoolSourcesCmd struct{}

type spoolExtractCmd struct {
	Spool string `arg:"" help:"Directory of the spool, as strake spool lists it." type:"path"`
}

type spoolSyncCmd struct {
	Source string `help:"Also fail if an ended mount with this source has not saved everything."`
	Dir    string `arg:"" optional:"" help:"Directory it is mounted at." type:"path"`
}

type spoolUmountCmd struct {
	Args []string `arg:"" help:"The mount point, and then the options of umount(8)."`
}
