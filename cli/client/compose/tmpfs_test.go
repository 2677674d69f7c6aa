package compose_test

import "testing"

func TestConvertTmpfs(t *testing.T) {
	run(t, []example{{
		name: "both syntaxes",
		compose: `
services:
  web:
    image: a
    shm_size: 1g
    tmpfs: ["/run:size=16M,mode=1750,exec,nosuid", "/keys:uid=1000,gid=1000,mode=0700,exec,noexec"]
    volumes: [{type: tmpfs, target: /tmp}, {type: tmpfs, target: /void, read_only: true, tmpfs: {size: 1024, mode: 0o555}}]`,
		want: `
container/web: {volumeMounts: [{mountPath: /dev/shm}, {mountPath: /keys}, {mountPath: /run}, {mountPath: /tmp}, {mountPath: /void}]}
pod/web:
  volumes:
    - {emptyDir: {medium: Memory, sizeLimit: 1Gi}}
    - {emptyDir: {medium: Memory, sizeLimit: null}}
    - {emptyDir: {medium: Memory, sizeLimit: 16Mi}}
    - {emptyDir: {medium: Memory, sizeLimit: null}}
    - {emptyDir: {medium: Memory, sizeLimit: 1Ki}}
podmeta/web: {annotations: {shoal.io/tmpfs: "dev-shm-*,keys-*:gid=1000:mode=0700:uid=1000,run-*:exec:mode=1750,tmp-*,void-*:mode=555:ro"}}`,
	}, {
		name: "none", compose: `services: {web: {image: a}}`, want: `podmeta/web: {annotations: {shoal.io/tmpfs: null}}`,
	}, {
		name: "options that need a privilege", compose: `services: {web: {image: a, tmpfs: "/run:suid,dev,ro"}}`,
		remarks: []string{"these options of the tmpfs at /run are ignored: suid,dev"},
		want:    `podmeta/web: {annotations: {shoal.io/tmpfs: "run-*:ro"}}`,
	}, {
		name: "mistakes", compose: `services: {web: {image: a, tmpfs: "/run:uid=app,mode=rwx,size=big"}}`,
		refusals: []string{`"mode=rwx" is not valid`, `"uid=app" is not valid`, "size=big is not a size"},
	}})
}
