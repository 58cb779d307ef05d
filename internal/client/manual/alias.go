package manual

// Alias is an earlier spelling of a command, without the program's name. It covers the commands below it too.
// New may end in flags.
type Alias struct{ Old, New string }
