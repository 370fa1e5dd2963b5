// Package address parses the relay's broker URLs. net/url cannot, because they may list several
// hosts. Errors never quote the URL, which may contain a password.
package address

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
)

// Address is scheme://user:password@host:port,host:port/path?option=value.
type Address struct {
	// Secure is true if the scheme has the suffix "s".
	Secure bool
	// User is nil if the URL has no login.
	User *url.Userinfo
	// Path is decoded and has no leading slash.
	Path    string
	Options map[string]string
	hosts   []host
}

type host struct{ name, port string }

// Parse reads a URL whose scheme is scheme or scheme+"s", and whose options are all in known.
func Parse(text, scheme string, known []string) (Address, error) {
	actual, rest, _ := strings.Cut(text, "://")
	a := Address{Secure: strings.EqualFold(actual, scheme+"s"), Options: map[string]string{}}
	if !a.Secure && !strings.EqualFold(actual, scheme) {
		return a, fmt.Errorf("it must start with %s:// or %ss://", scheme, scheme)
	}
	rest, query, _ := strings.Cut(rest, "?")
	authority, path, _ := strings.Cut(rest, "/")
	if !strings.Contains(authority, "@") && strings.Contains(path+query, "@") {
		return a, errors.New("write / and ? in a password as %2F and %3F, and any other @ as %40")
	}
	var invalidEscape bool
	unescape := func(s string) string {
		decoded, err := url.PathUnescape(s)
		invalidEscape = invalidEscape || err != nil
		return decoded
	}
	a.Path = unescape(path)
	if at := strings.LastIndex(authority, "@"); at >= 0 {
		user, password, _ := strings.Cut(authority[:at], ":")
		a.User = url.UserPassword(unescape(user), unescape(password))
		authority = authority[at+1:]
	}
	for entry := range strings.SplitSeq(authority, ",") {
		h, ok := parseHost(entry)
		if !ok {
			return a, errors.New("write each server as host or host:port, with a port from 1 to 65535")
		}
		a.hosts = append(a.hosts, h)
	}
	for pair := range strings.FieldsFuncSeq(query, func(r rune) bool { return r == '&' }) {
		name, value, _ := strings.Cut(pair, "=")
		if value == "" {
			return a, errors.New("write each option as name=value")
		}
		if !slices.Contains(known, name) {
			return a, fmt.Errorf("option %q is not supported. Hint: use one of %s, or configure the "+
				"broker client in code", name, strings.Join(known, ", "))
		}
		a.Options[name] = unescape(value)
	}
	if invalidEscape {
		return a, errors.New("it contains an invalid escape. Hint: write % as %25")
	}
	return a, nil
}

func parseHost(entry string) (host, bool) {
	name, port, err := net.SplitHostPort(entry)
	if err != nil {
		name, _, err = net.SplitHostPort(entry + ":")
		return host{name: name}, err == nil && name != ""
	}
	number, err := strconv.ParseUint(port, 10, 16)
	return host{name, port}, err == nil && number > 0 && name != ""
}

// Hosts returns each server as host:port.
func (a Address) Hosts(defaultPort string) []string {
	hosts := make([]string, len(a.hosts))
	for i, h := range a.hosts {
		if h.port == "" {
			h.port = defaultPort
		}
		hosts[i] = net.JoinHostPort(h.name, h.port)
	}
	return hosts
}

// TLS loads PEM files. An empty ca selects the system's authorities. An empty certificate and
// privateKey select no client certificate.
func TLS(ca, certificate, privateKey string) (*tls.Config, error) {
	config := &tls.Config{}
	if ca != "" {
		pem, err := os.ReadFile(ca)
		if err != nil {
			return nil, fmt.Errorf("option ca: %w", err)
		}
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("option ca: %s contains no PEM certificate", ca)
		}
	}
	if certificate != "" || privateKey != "" {
		pair, err := tls.LoadX509KeyPair(certificate, privateKey)
		if err != nil {
			return nil, fmt.Errorf("options certificate and private_key: %w", err)
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return config, nil
}
