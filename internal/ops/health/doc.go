// Package health reports the state of a server: status, problems, notices, metrics and their history, and which
// failures the data would survive.
//
// Checker finds the problems; Status lists them and Notices sends them to people. The package
// changes no stored data. It does not know the server: doors, groups, routes and site replicas
// report through interfaces and functions that package daemon wires.
package health
