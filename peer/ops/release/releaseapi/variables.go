package releaseapi

import "strings"

// The Secrets of `peer env` belong to no release, and have one key per variable.
const (
	variablesPrefix        = "shoal.env."
	previewVariablesPrefix = "shoal.preview-env."
)

// VariablesSecret names the Secret with the stored variables of a release.
func VariablesSecret(release string) string { return variablesPrefix + release }

// PreviewVariablesSecret names the Secret, in the namespace of a release, with the stored variables of the release's previews.
func PreviewVariablesSecret(release string) string { return previewVariablesPrefix + release }

// IsVariablesSecret reports whether a name is that of a Secret of `peer env`.
func IsVariablesSecret(name string) bool {
	return strings.HasPrefix(name, variablesPrefix) || strings.HasPrefix(name, previewVariablesPrefix)
}

// ClusterNameParameter asks for the [ClusterName] instead of the release, if a GET sets it to "true". The release need not exist.
const ClusterNameParameter = "clusterName"

// ClusterName has the setting cluster-name, for users who may not read the settings.
type ClusterName struct {
	Name string `json:"clusterName,omitempty"`
}

// SettingsSecret is in kube-system. It holds cluster-name and the notification settings, whose URLs contain passwords.
const SettingsSecret = "shoal-alerts"
