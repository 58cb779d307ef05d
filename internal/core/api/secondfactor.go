package api

// SecondFactorBegin asks for the secret of a new second factor.
type SecondFactorBegin struct {
	Server string `json:"server,omitempty" doc:"What the authenticator app is to call this server, such as its host name."`
}

// SecondFactorOffer is a secret for an authenticator app. The server does not keep it until SecondFactorEnable.
type SecondFactorOffer struct {
	Secret string `json:"secret"` // in base 32
	URI    string `json:"uri"`    // otpauth://
	QR     []byte `json:"qr"`     // of URI, as a PNG without a margin
}

// SecondFactorEnable confirms a SecondFactorOffer.
type SecondFactorEnable struct {
	Password string `json:"password"`
	Secret   string `json:"secret"`
	Code     string `json:"code" doc:"What the app shows now."`
}

// SecondFactorChange confirms a change of the caller's second factor.
type SecondFactorChange struct {
	Password string `json:"password"`
}

// RecoveryCodes holds single-use codes that replace a code from the authenticator app. They are shown once.
type RecoveryCodes struct {
	Codes []string `json:"codes"`
}
