# Files that were closed as the bucket of the whole store went away survive a later crash.
store name=bucket keys=file
crash-in-outage door=mount1
