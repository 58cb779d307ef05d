package main

type recoverCmd struct {
	inGroup
	configFlags
	bucketKeyFlags
	Kit    string   `arg:"" help:"File with the recovery kit, or with its numbered lines; '-' reads standard input."`
	Drive  []string `help:"Where a drive is now, if it is not found: the path of its directory or the URL of its bucket. May be given several times." placeholder:"DIR|URL" sep:"none"`
	Yes    bool     `short:"y" help:"Go on without asking, though drives are missing."`
	DryRun bool     `help:"Only look for the drives, and see whether the kit opens the store. The server may run."`
}
