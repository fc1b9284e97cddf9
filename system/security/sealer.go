package security

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"strings"

	"github.com/forebay/forebay/system/dfs"
)

// SecretsKeyBytes is the size of a key that encrypts secrets.
const SecretsKeyBytes = 32

// sealedPrefix begins an encrypted value: "sealed:KEY-ID:BASE64", where BASE64 encodes the nonce
// and the ciphertext.
const sealedPrefix = "sealed:"

// Sealer encrypts the secrets in the masters' state with AES-256-GCM. A nil Sealer leaves them
// unencrypted.
//
// The nonce is an HMAC of the secret, as in AES-SIV. Encryption therefore needs no randomness, and
// reveals only whether two secrets are equal.
type Sealer struct {
	keys []sealingKey // the first one encrypts
}

type sealingKey struct {
	id       string
	aead     cipher.AEAD
	nonceKey []byte
}

// NewSealer parses a key file, which has one base64-encoded key on each line. The first key
// encrypts, and all of them decrypt. It returns InvalidArgument for any other content.
func NewSealer(file []byte) (*Sealer, error) {
	invalid := dfs.Errorf(dfs.InvalidArgument, "read the secrets key", "",
		"want lines of %d random bytes in base64: make one with 'openssl rand -base64 %[1]d'", SecretsKeyBytes)
	s := &Sealer{}
	for line := range strings.FieldsSeq(string(file)) {
		secret, err := base64.StdEncoding.DecodeString(line)
		if err != nil || len(secret) != SecretsKeyBytes {
			return nil, invalid
		}
		// These cannot fail, because the sizes are valid.
		derived, _ := hkdf.Key(sha256.New, secret, nil, "forebay secrets", 32+32+4)
		block, _ := aes.NewCipher(derived[:32])
		aead, _ := cipher.NewGCM(block)
		s.keys = append(s.keys, sealingKey{hex.EncodeToString(derived[64:]), aead, derived[32:64]})
	}

	if len(s.keys) == 0 {
		return nil, invalid
	}
	return s, nil
}

// Seal encrypts a secret.
func (s *Sealer) Seal(secret string) string {
	if s == nil || secret == "" {
		return secret
	}
	k := s.keys[0]
	mac := hmac.New(sha256.New, k.nonceKey)
	mac.Write([]byte(secret))
	nonce := mac.Sum(nil)[:k.aead.NonceSize()]
	sealed := k.aead.Seal(append([]byte{}, nonce...), nonce, []byte(secret), nil)
	return sealedPrefix + k.id + ":" + base64.StdEncoding.EncodeToString(sealed)
}

// Reseal encrypts value with the first key, and reports whether that changed it. If s cannot
// decrypt value, Reseal returns it unchanged.
func (s *Sealer) Reseal(value string) (sealed string, changed bool) {
	secret, err := s.Open(value)
	if err != nil {
		return value, false
	}
	sealed = s.Seal(secret)
	return sealed, sealed != value
}

// Open decrypts the result of Seal, and returns any other value unchanged. It returns Corrupted if
// s lacks the key or the value is damaged.
func (s *Sealer) Open(value string) (string, error) {
	rest, sealed := strings.CutPrefix(value, sealedPrefix)
	if !sealed {
		return value, nil
	}

	id, encoded, _ := strings.Cut(rest, ":")
	data, _ := base64.StdEncoding.DecodeString(encoded) // Damaged data fails the check below.
	for i := 0; s != nil && i < len(s.keys); i++ {
		if k, n := s.keys[i], s.keys[i].aead.NonceSize(); k.id == id && len(data) >= n {
			if secret, err := k.aead.Open(nil, data[:n], data[n:], nil); err == nil {
				return string(secret), nil
			}
		}
	}

	return "", dfs.Errorf(dfs.Corrupted, "decrypt a secret", "", "it needs the key %.8s, which this master lacks: "+
		"give every master the cluster's secrets.key, or set the secret again", id)
}
