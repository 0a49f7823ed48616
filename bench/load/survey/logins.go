// The ways to log in. The key that the harness creates for the node also serves as the client's, and signs its token.

package main

import (
	"crypto"
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/subtle"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	saslUser        = "alice"
	scramSHA512     = 2
	scramIterations = 4096
)

var (
	salt           = []byte("0123456789abcdef")
	saltedPassword = must(pbkdf2.Key(sha512.New, "benchmark", salt, scramIterations, sha512.Size))
	keyPair        = sync.OnceValue(func() tls.Certificate { return must(tls.LoadX509KeyPair(*pemFile, *pemFile)) })
	token          = sync.OnceValue(signToken)
)

func signToken() string {
	encode := base64.RawURLEncoding.EncodeToString
	now := time.Now().Unix()
	claims := fmt.Appendf(nil, `{"sub":%q,"iss":"survey","aud":"kafka","iat":%d,"exp":%d}`, saslUser, now, now+86400)
	content := encode([]byte(`{"alg":"RS256","kid":"1"}`)) + "." + encode(claims)

	digest := sha256.Sum256([]byte(content))
	signature := must(rsa.SignPKCS1v15(nil, keyPair().PrivateKey.(*rsa.PrivateKey), crypto.SHA256, digest[:]))
	return content + "." + encode(signature)
}

func dialTLS(address string) *Connection {
	config := &tls.Config{
		RootCAs:      x509.NewCertPool(),
		Certificates: []tls.Certificate{keyPair()},
		// Both brokers support it, so neither gets a more expensive key exchange.
		CurvePreferences: []tls.CurveID{tls.X25519},
	}
	config.RootCAs.AddCert(keyPair().Leaf)
	return newConnection(must(tls.Dial("tcp", address, config)))
}

func withAPIVersions(connection *Connection) *Connection {
	connection.call(&kmsg.ApiVersionsRequest{ClientSoftwareName: "survey", ClientSoftwareVersion: "1"})
	return connection
}

func anonymousLogin() *Connection {
	return withAPIVersions(dialPlaintext())
}

func certificateLogin() *Connection {
	return withAPIVersions(dialTLS(*tlsAddress))
}

func beginSASL(mechanism string) *Connection {
	connection := withAPIVersions(dialTLS(*saslAddress))
	connection.call(&kmsg.SASLHandshakeRequest{Mechanism: mechanism})
	return connection
}

func (connection *Connection) authenticate(message string) string {
	response := connection.call(&kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte(message)})
	return string(response.(*kmsg.SASLAuthenticateResponse).SASLAuthBytes)
}

func oauthLogin() *Connection {
	connection := beginSASL("OAUTHBEARER")
	connection.authenticate("n,,\x01auth=Bearer " + token() + "\x01\x01")
	return connection
}

// scramLogin follows RFC 5802. A library would salt the password for each login, and the node would be idle meanwhile.
func scramLogin() *Connection {
	connection := beginSASL("SCRAM-SHA-512")
	clientFirst := "n=" + saslUser + ",r=" + rand.Text()
	serverFirst := connection.authenticate("n,," + clientFirst)
	nonce, _, _ := strings.Cut(serverFirst, ",")
	clientFinal := "c=biws," + nonce

	clientKey := sign(saltedPassword, "Client Key")
	storedKey := sha512.Sum512(clientKey)
	proof := sign(storedKey[:], clientFirst+","+serverFirst+","+clientFinal)
	subtle.XORBytes(proof, proof, clientKey)
	connection.authenticate(clientFinal + ",p=" + base64.StdEncoding.EncodeToString(proof))
	return connection
}

func sign(key []byte, text string) []byte {
	mac := hmac.New(sha512.New, key)
	mac.Write([]byte(text))
	return mac.Sum(nil)
}

func (node *Node) addUsers(names ...string) {
	request := &kmsg.AlterUserSCRAMCredentialsRequest{}
	for _, name := range names {
		request.Upsertions = append(request.Upsertions, kmsg.AlterUserSCRAMCredentialsRequestUpsertion{
			Name:           name,
			Mechanism:      scramSHA512,
			Iterations:     scramIterations,
			Salt:           salt,
			SaltedPassword: saltedPassword,
		})
	}
	node.call(request)
}
