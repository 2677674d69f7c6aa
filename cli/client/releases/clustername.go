package releases

import (
	"context"
	"net/http"

	"shoal/peer/wire/releaseapi"
)

// ClusterName returns the setting cluster-name. It is "" if the setting is off.
func (c *Client) ClusterName(ctx context.Context, release string) (string, error) {
	request := c.request(http.MethodGet, releaseapi.Releases, release).Param(releaseapi.ClusterNameParameter, "true").Timeout(readTimeout)
	cluster, err := decode[releaseapi.ClusterName](request.Do(ctx))
	if err != nil {
		return "", err
	}
	return cluster.Name, nil
}
