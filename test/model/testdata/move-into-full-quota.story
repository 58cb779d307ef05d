# A file that was just written does not get into a full quota, through a single call or a batch.
store name=single how=hot:3 keys=file
dirty-over-quota door=mount1 path=/three/f to=/quota/f size=300000 salt=2 via=mount1
dirty-over-quota door=mount1 path=/three/g to=/quota/f size=300000 salt=3 via=cli
dirty-chown door=mount1 size=300000 salt=4
