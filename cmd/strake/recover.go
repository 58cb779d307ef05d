package main

type recoverCmd struct {
	inGroup
	configFlags
	bucketKeyFlags
	Kit        string   `arg:"" help:"File with the recovery kit, or with its numbered lines; '-' reads standard input."`
	Drive      []string `help:"Where a drive is now, if it is not found: the path of its directory or the URL of its bucket. May be given several times." placeholder:"DIR|URL" sep:"none"`
	Yes        bool     `short:"y" help:"Go on without asking, though drives are missing or the metadata has a gap."`
	AcceptLoss bool     `help:"As --yes, and also if no checkpoint of the metadata is left, or the journal of a store in a bucket has a gap. Later content goes to lost+found."`
	ServerGone bool     `help:"The old server is destroyed or switched off: wait 25 seconds for a sign of it in a bucket, instead of 6 minutes."`
	FromDrives bool     `help:"The bucket or TiKV that held the metadata is gone for good: take the copy on the other drives, and keep the metadata in the data directory."`
	DryRun     bool     `help:"Only look for the drives, see whether the kit opens the store, and verify the metadata. The server may run."`
}
