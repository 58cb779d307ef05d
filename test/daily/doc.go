// Package daily tests that everyday actions have the same result for everybody, through every door (D19).
//
// TestDailyActions starts a server that does not run as root, with the managed Samba share. It crosses three tables: the
// clients (the server's owner, an administrator and a member with a quota, each at every door that admits them), the places
// (a private folder, a shared one, and one with a default ACL and a quota) and the actions. It runs each cell that the
// client's protocol can express. What a cell must leave follows from the action and the place, never from the client.
// The exception is in client.writesInPlace.
//
// The test runs in its own network, mount and PID namespaces. That needs root on Linux; elsewhere it is skipped.
package daily
