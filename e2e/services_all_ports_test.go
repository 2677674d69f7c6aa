package e2e

import "testing"

func serviceWithAllPorts(t *testing.T, c *cluster) {
	ns := c.namespace(t, "all-ports")
	c.apply(t, ns, web("web", 1, "undeclared")+`---
apiVersion: v1
kind: Service
metadata: {name: web, annotations: {shoal.io/all-ports: "true"}}
spec: {selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}
`)
	address := c.serviceIP(t, ns, "web")
	for _, peer := range c.Peers {
		c.answers(t, "an undeclared port from "+peer.Name, peer.Host, address+":8080", "undeclared")
		c.answers(t, "the declared port from "+peer.Name, peer.Host, address+":80", "undeclared")
	}
}
