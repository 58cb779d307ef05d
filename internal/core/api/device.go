package api

// Device is a file that the NBD door serves as a block device. Export is its NBD export name.
type Device struct {
	Volume    string `json:"volume"`
	Name      string `json:"name"`
	Export    string `json:"export"`
	Size      int64  `json:"size"`
	UsedBytes int64  `json:"used"`                // bytes written and not discarded
	OpenMode  string `json:"use,omitempty"`       // shared or exclusive, while it is in use
	Exclusive bool   `json:"exclusive,omitempty"` // it admits one client at a time, whatever the export name says
}

// Devices is a list of devices. Socket is the local NBD socket, if there is one.
type Devices struct {
	Devices []Device `json:"devices"`
	Socket  string   `json:"socket,omitempty"`
}

// DeviceChange creates, resizes or deletes a device. Force does so even if it is in use.
type DeviceChange struct {
	Volume string `json:"volume,omitempty"`
	Name   string `json:"name"`
	Size   int64  `json:"size,omitempty"`
	Force  bool   `json:"force,omitempty"`
	// Exclusive is Device.Exclusive, for creating a device and for setting its sharing.
	Exclusive bool `json:"exclusive,omitempty"`
}
