# Files that were closed on a remote mount arrive after it has missed a recall or a failover.
store name=cluster keys=file
late-client door=remote1 how=look
late-client door=remote1 how=kill
