# A replaced disk that was added again stays in the store when its replacement is replaced.
store name=single how=hot:2 keys=file
wreck door=rest name=a
old-disk
destroy name=a how=off
