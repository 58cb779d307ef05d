// Package console serves the web console and manages its browser sessions.
//
// The pages are embedded as they are written, without a build step. The package must not know which requests
// they make: they use the same REST API as other clients, and the REST door calls Console.Who to authenticate
// their session cookie. Sessions are held only in memory. The package starts no goroutine.
package console
