// Package share lets people who have a link, and no account, read a file or directory or add files to one.
//
// It owns: what a link shows, how a visitor gives its password, how an upload gets its name, and that
// nothing outside of the link is reached. It must not know who makes links, nor how they and their
// passwords are kept. It starts no goroutine.
package share
