// Package setup is the server's side of the set-up guide: the console and 'strake setup' both call it.
//
// It owns the list of the machine's disks, the forms of the bucket providers, the proposed storage policies and
// their descriptions, the recommended snapshot schedule, the reminders of missing protection, and the record of
// completed steps. Every change goes through the same code as 'strake drive add' or 'strake policy set', and is
// idempotent. Package survival decides which failures a proposal survives (D16).
//
// It must not know how drives are opened. For the network, alerts and the recovery kit it only records that the
// step is done. It starts goroutines only to probe mounts that may hang.
package setup
