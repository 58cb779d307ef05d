# What a credential made stops and ends with it, at any depth, with its mounts and locks. A password change ends nothing.
store name=single keys=file listen=loopback
person-add user=anna
person-add user=ben
save by=anna door=rest path=/home/anna/d/f
credential-add by=anna user=anna name=laptop how=computer
credential-add by=laptop user=anna name=second how=computer
credential-add by=second user=anna name=phone how=app
share by=second user=ben path=/home/anna/d how=read
publish by=second name=hers path=/home/anna/d/f
publish by=ben name=his path=/home/anna/d
publish by=phone name=refused path=/home/anna/d
share by=phone user=everybody path=/home/anna/d how=read
credential-add by=phone user=anna name=refused how=computer
person-set user=anna how=passwd
credential-set name=laptop how=disable
credential-set name=laptop how=enable
scene-restart how=kill
hold-lock by=second path=/home/anna/d/f
credential-set by=anna name=laptop how=revoke
scene-restart how=kill
