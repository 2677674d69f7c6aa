package api

// RolesStand is rolesStand.
var RolesStand = rolesStand
