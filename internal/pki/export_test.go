package pki

// Seed is the seed of the CA's key, for the known answers.
func Seed(k *Keys) [32]byte { return k.seed.reveal() }

// IsPrivate is the rule of file modes, for owners that a test cannot become.
var IsPrivate = isPrivate

// ChmodAdvice is what an operator does about a mode, on file systems that a test cannot mount.
var ChmodAdvice = chmodAdvice
