// Package setup is the server's side of the set-up guide: the console and 'strake setup' both call it.
//
// It owns: the list of the machine's disks, the form for each bucket provider, the proposals of copies
// with their wording, the recommended snapshot schedule, the reminders of what a store lacks, and the
// record of which steps are done. Each change is made by the same code as
// 'strake drive add' or 'strake policy set', and can be repeated. What a proposal survives is decided
// by package survival (D16). It must not know how drives are opened, nor the network, alerts or the
// recovery kit, whose steps it only ticks off. It starts goroutines only to look at mounts that may hang.
package setup
