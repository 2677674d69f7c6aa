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

// VariablesParameter asks for the [Variables] instead of the release, if a GET sets it to "true". ValueParameter names one whose value is wanted.
const (
	VariablesParameter = "variables"
	ValueParameter     = "value"
)

// VariablesRequest changes the stored variables of a release.
type VariablesRequest struct {
	Set   map[string]string `json:"set,omitempty"`
	Unset []string          `json:"unset,omitempty"`
	// Reset names the variables that get their deployed values back.
	Reset []string `json:"reset,omitempty"`
	// Deploy also commits a revision with the stored values, and with the images and files of the applied revision. It excludes Unset and Reset.
	Deploy bool `json:"deploy,omitempty"`
}

// Variables are the stored variables of a release.
type Variables struct {
	Variables []Variable `json:"variables"`
	// Unknown says why the variables cannot be compared with the release, nor deployed without its files.
	Unknown string `json:"unknown,omitempty"`
	// Warnings name the variables that no service gets, and those that an env file contradicts.
	Warnings []string `json:"warnings,omitempty"`
}

// Variable is a stored variable.
type Variable struct {
	Name  string  `json:"name"`
	Value *string `json:"value,omitempty"`
	// Services get the variable, in their environment or in a file.
	Services []string `json:"services,omitempty"`
	// Pending is set if the stored value is not the deployed one.
	Pending bool `json:"pending,omitempty"`
	// RolledBack is set if the stored value was last deployed by a revision that was rolled back. Only `peer up`, or a request that sets the
	// variable, deploys it again.
	RolledBack bool `json:"rolledBack,omitempty"`
	// Fixed are the keys of the Compose file because of which only `peer up` can deploy the variable, such as "services.web.image".
	Fixed []string `json:"fixed,omitempty"`
}

// ClusterNameParameter asks for the [ClusterName] instead of the release, if a GET sets it to "true". The release need not exist.
const ClusterNameParameter = "clusterName"

// ClusterName has the setting cluster-name, for users who may not read the settings.
type ClusterName struct {
	Name string `json:"clusterName,omitempty"`
}

// SettingsSecret is in kube-system. It holds cluster-name and the notification settings, whose URLs contain passwords.
const SettingsSecret = "shoal-alerts"
