// Package gate tests that the same users, rules and limits hold through every door (D19).
//
// TestGate starts one real server and crosses four tables: identities, doors, rows (a rule, and
// a way to reach the bytes that it protects) and the guards that put the rule in force. A cell
// makes its own files, tries the way, and is judged by its effect, which the administrator
// observes. What must happen follows from the identity and the guard, never from the door.
//
// Every row also runs without its guard. That control must succeed, so that no refusal passes
// because the door cannot do the thing at all. At the end each identity is revoked while its
// connections are open.
//
// TestReadDuringOverwrite uses the same server and clients to check that a read returns one version (D23).
//
// The test runs in its own network, mount and PID namespaces. That needs root on Linux; elsewhere
// it is skipped.
//
// A new door adds an adapter to doors, and a new rule adds to rows.
package gate
