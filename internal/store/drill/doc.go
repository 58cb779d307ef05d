// Package drill finds out what a failure would lose, by recovering without the parts
// that would fail: it opens the keyring and the metadata that would be left, and reads
// the files from the drives that would be left.
//
// It owns: which places fail together, the comparison of the present with what would
// be recovered, the schedule, and the file with the last result. It must not know how
// drives are opened, nor doors or cluster membership: Options.Layout describes them.
//
// A drill writes nothing to the store. It reads through package readonly. Restored metadata goes to
// Options.Scratch, which is removed afterwards. Once the result is final, Options.Repair lets the server repair
// the objects that a recovery needs.
//
// A drill distinguishes losses from faults. A loss is a file that would not come back, which may be expected, as
// with a single copy. A fault is a contradiction of the server's records, such as an unreadable copy.
//
// One drill runs at a time. It starts goroutines for its reads and waits for them.
//
// # The last result
//
// Options.File holds one JSON object: "last", an api.DrillResult; "fault", the last
// result with a fault that no later drill has cleared; "suspects", the segments that
// did not read then, in hexadecimal; "turn", how many scheduled drills chose their
// own failure; "scheduled", when the last scheduled drill ended. A file that does
// not parse counts as none. It is not part of the metadata, since that is copied to
// the drives.
package drill
