package releaseapi

// VariablesSecret names the Secret with the stored variables of a release, one per key. It is in the release's namespace, but in no revision.
func VariablesSecret(release string) string { return "shoal.env." + release }

// PreviewVariablesSecret names the Secret with the variables of all previews of a release. It is in the release's own namespace.
func PreviewVariablesSecret(release string) string { return "shoal.preview-env." + release }
