# Whoever gets a lock sees the size that the last holder left.
store name=single how=hot:3 keys=file
take-turns door=remote2 path=/three/shared n=100 via=remote1
