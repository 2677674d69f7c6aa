package services

import metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

// KubeDNS is the Service in kube-system by which programs look for the cluster's name servers.
const KubeDNS = "kube-dns"

// LeadsToNameServer reports whether the Service stands for each node's own name server, whose address the API accepts in no endpoint. Who gives it a
// selector or endpoints has it for name servers of their own.
func (s Service) LeadsToNameServer() bool {
	return s.Service.Name == KubeDNS && s.Service.Namespace == metav1.NamespaceSystem && len(s.Service.Spec.Selector) == 0 && len(s.Slices) == 0
}
