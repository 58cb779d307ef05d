package csi

import (
	"context"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
)

// identity is the CSI Identity service.
type identity struct {
	spec.UnimplementedIdentityServer
	name, version string
	controller    bool
}

// GetPluginInfo implements spec.IdentityServer.
func (i *identity) GetPluginInfo(context.Context, *spec.GetPluginInfoRequest) (*spec.GetPluginInfoResponse, error) {
	return &spec.GetPluginInfoResponse{Name: i.name, VendorVersion: i.version}, nil
}

// GetPluginCapabilities implements spec.IdentityServer.
func (i *identity) GetPluginCapabilities(context.Context, *spec.GetPluginCapabilitiesRequest) (*spec.GetPluginCapabilitiesResponse, error) {
	resp := &spec.GetPluginCapabilitiesResponse{Capabilities: []*spec.PluginCapability{{
		Type: &spec.PluginCapability_VolumeExpansion_{
			VolumeExpansion: &spec.PluginCapability_VolumeExpansion{Type: spec.PluginCapability_VolumeExpansion_ONLINE},
		},
	}}}
	if i.controller {
		resp.Capabilities = append(resp.Capabilities, &spec.PluginCapability{
			Type: &spec.PluginCapability_Service_{
				Service: &spec.PluginCapability_Service{Type: spec.PluginCapability_Service_CONTROLLER_SERVICE},
			},
		})
	}
	return resp, nil
}

// Probe implements spec.IdentityServer. It succeeds even while the server is unreachable, because restarting
// the driver would not help.
func (i *identity) Probe(context.Context, *spec.ProbeRequest) (*spec.ProbeResponse, error) {
	return &spec.ProbeResponse{}, nil
}
