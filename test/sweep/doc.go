// Package sweep damages each file that a store keeps, one at a time, and checks that the fault costs only what the file held (D27).
//
// A layout is filled by the real program, which is then stopped, killed, or lost with its data directory. Each trial starts from
// a copy of that state, applies a fault, and takes the ordinary next steps: start, read, gc, evict, scrub, remove a drive, and
// recover from the kit.
//
// CI tries one fault for each kind of file. The flag -all tries every fault on every file after every end, and a nightly run
// adds pairs of faults. The flag -nth takes an even sample: use a prime above 5, because a file has five or six faults in a row.
// A trial is a subtest, so this repeats some:
//
//	go test ./test/sweep -all -run 'TestMirror/killed/keyring'
package sweep
