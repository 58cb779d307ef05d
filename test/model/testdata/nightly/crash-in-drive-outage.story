# Files that were closed as their only drive went away survive a later crash.
store name=cloud how=hot:3 keys=file
crash-in-outage door=mount1
