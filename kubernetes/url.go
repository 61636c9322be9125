package kubernetes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"os"
	"strconv"
	"strings"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/urltypo"
	"github.com/interlock-go/lock/internal/storekit/urlparam"
	"github.com/interlock-go/lock/internal/storekit/urltls"
)

func init() { driver.Register(open, "kubernetes") }

// maxKubeconfigSize keeps a wrong path from exhausting memory.
const maxKubeconfigSize = 16 << 20

// spellings has the flags of kubectl and Helm.
var spellings = urlparam.Table{
	urlparam.Alias("namespace", "ns"),
	urlparam.Alias("kubeconfig", "config_path"),
	urlparam.Alias("context", "kube_context config_context"),
	urlparam.Ignore("timeout request_timeout qps burst disable_compression"),
	urlparam.Refuse("master apiserver kube_apiserver host", "write server=https://host:port"),
	urlparam.Refuse("in_cluster in_cluster_config", "the pod's service account is used if there is no kubeconfig"),
	urlparam.Refuse(`token user username password cluster as as_group as_uid ca cert key certificate_authority client_certificate client_key
		tls_server_name insecure `+urltls.SkipVerifyNames, "set it in a kubeconfig, and write kubeconfig=FILE"),
}

func open(ctx context.Context, u *driver.URL) (driver.Store, error) {
	s := spellings.Read(u)
	o := Options{Namespace: cmp.Or(strings.Join(u.Hosts, ","), s.Value("namespace")), Prefix: u.Str("prefix", "")}
	if s.Has("namespace") && (o.Namespace == "" || o.Namespace != s.Value("namespace")) {
		u.Mistake("parameter %q is empty, or conflicts with the URL's namespace: write only kubernetes://namespace", s.Name("namespace"))
	}
	kubeconfig := u.Str(s.Name("kubeconfig"), "")
	overrides := &clientcmd.ConfigOverrides{CurrentContext: u.Str(s.Name("context"), "")}
	overrides.ClusterInfo.Server, overrides.Context.Namespace = u.Str("server", ""), o.Namespace
	if _, password := u.Password(); password || u.User != "" || u.Path != "" || o.Namespace != "" && !isNamespace(o.Namespace) {
		u.Mistake("expected kubernetes://namespace, in lower case; the API server and the credentials come from the pod or a kubeconfig")
	}
	if u.Has("server") && !isServerURL(overrides.ClusterInfo.Server) {
		u.Mistake(`parameter "server" must have the form https://host:port`)
	}
	if err := u.Check(); err != nil {
		return nil, err
	}
	config, namespace, err := loadConfig(kubeconfig, overrides)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", lock.ErrInvalid, err)
	}
	o.Namespace = namespace
	c, err := connFromConfig(config, o.Namespace)
	if err != nil {
		return nil, fmt.Errorf("%w: kubeconfig: %w", lock.ErrInvalid, err)
	}
	return newStore(ctx, c, o)
}

func isServerURL(server string) bool {
	u, err := url.Parse(server)
	if err != nil || u.Scheme != "https" && u.Scheme != "http" || u.User != nil || u.Hostname() == "" {
		return false
	}
	if _, err := strconv.ParseUint(cmp.Or(u.Port(), "443"), 10, 16); err != nil {
		return false
	}
	_, err = netip.ParseAddr(u.Hostname())
	return !strings.ContainsAny(u.Hostname(), ":[]") || err == nil && strings.HasPrefix(u.Host, "[")
}

// podConfig is a variable for tests, which have no pod.
var podConfig = rest.InClusterConfig

// loadConfig looks where kubectl does, and then for the pod's service account.
func loadConfig(kubeconfig string, overrides *clientcmd.ConfigOverrides) (config *rest.Config, namespace string, err error) {
	if info, err := os.Stat(kubeconfig); err == nil && (info.Size() > maxKubeconfigSize || info.Mode()&os.ModeDevice != 0) {
		return nil, "", fmt.Errorf("kubeconfig %s is not a file of at most 16 MiB", kubeconfig)
	}
	rules := clientcmd.NewDefaultClientConfigLoadingRules()
	rules.ExplicitPath, rules.MigrationRules, rules.WarnIfAllMissing = kubeconfig, nil, false
	loader := clientcmd.NewNonInteractiveDeferredLoadingClientConfig(rules, overrides)
	raw, err := loader.RawConfig()
	if err != nil {
		return nil, "", fmt.Errorf("kubeconfig: %w", err)
	}
	// Not loader.ClientConfig, which takes the pod's cluster for an empty file, and not for a server.
	config, err = clientcmd.NewNonInteractiveClientConfig(raw, overrides.CurrentContext, overrides, rules).ClientConfig()
	server, inPod := overrides.ClusterInfo.Server, false
	onlyServer := err == nil && raw.CurrentContext == "" && overrides.CurrentContext == "" && rest.IsConfigTransportTLS(*config) // http:// gets no token
	if kubeconfig == "" && (onlyServer || clientcmd.IsEmptyConfig(err)) {
		if pod, podErr := podConfig(); podErr == nil {
			pod.Host = cmp.Or(server, pod.Host)
			config, err = pod, nil
			inPod = true
		} else if !errors.Is(podErr, rest.ErrNotInCluster) && !errors.Is(podErr, os.ErrNotExist) {
			return nil, "", fmt.Errorf("the pod's service account: %w", podErr)
		}
	}
	switch {
	case clientcmd.IsEmptyConfig(err) && kubeconfig != "":
		return nil, "", fmt.Errorf("kubeconfig %s names no cluster: it is empty, or has no current context", kubeconfig)
	case clientcmd.IsEmptyConfig(err):
		return nil, "", errNoConfig
	case err != nil:
		return nil, "", fmt.Errorf("kubeconfig: %w", err)
	}
	namespace, inURL, err := loader.Namespace()
	current := raw.Contexts[cmp.Or(overrides.CurrentContext, raw.CurrentContext)]
	inContext := current != nil && current.Namespace != ""
	isNamed := inURL || inContext || inPod
	if namespace == "default" && !isNamed {
		return nil, "", errNoNamespace
	}
	return config, namespace, err
}

// errNoNamespace keeps an operator's command from locking in "default" while the pods lock in their namespace.
var errNoNamespace = errors.New("neither the URL nor the kubeconfig's context has a namespace, and each namespace has its own locks: " +
	"add that of your pods, as in kubernetes://shop; " + urltypo.KeepLocks("write kubernetes://default"))
