package main

type sambaCmd struct {
	Enable  sambaEnableCmd  `cmd:"" help:"Add a share to this machine's Samba, and keep its users synchronized."`
	Disable sambaDisableCmd `cmd:"" help:"Remove that share and its accounts, and have the server forget the hashes for SMB."`
}

// sambaConf is the flag that both commands take.
type sambaConf struct {
	SmbConf string `help:"Samba's configuration file." type:"path" default:"/etc/samba/smb.conf" placeholder:"FILE"`
}

type sambaEnableCmd struct {
	sambaConf
	Share       string   `help:"Name of the share." default:"strake" placeholder:"NAME"`
	Volume      string   `help:"Volume (default: the default one)." short:"V"`
	TimeMachine sizeFlag `help:"Also offer a share for Time Machine, in which each person may keep this much." placeholder:"SIZE"`
	Foreground  bool     `help:"Synchronize the users in this process, instead of installing a systemd service for it."`
}

type sambaDisableCmd struct{ sambaConf }
