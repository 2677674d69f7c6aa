// Package permissions tests who may use Shoal's own API routes, in one process and without privileges. It has no code of its own.
package permissions
