// Package admin implements the administrative REST API: volumes, drives, paths, snapshots, the
// trash, keys, users, jobs and drills, and signing in to the console.
//
// Most handlers keep no state of their own. Each validates a request, calls the store or cluster package that
// owns the object, and converts the result to the types of package api. The package does not know the server, the
// open store as a whole, or how package health interprets its reports.
//
// A cluster can spread its volumes over several metadata groups, each of which runs these handlers. Requests
// arrive at group 0, the "first" group, and AllGroups extends them to the "further" ones. In comments on access,
// a "member" is a user who is not an administrator.
package admin
