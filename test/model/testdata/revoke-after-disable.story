# Deleting a credential lists what ends with it, also if that had already stopped.
store name=single keys=file listen=loopback
person-add user=anna
credential-add user=anna name=laptop how=computer
credential-add by=laptop user=anna name=phone how=app
share by=laptop user=everybody path=/home/anna how=read
publish by=laptop name=folder path=/home/anna
credential-set name=laptop how=disable
credential-set name=laptop how=revoke
