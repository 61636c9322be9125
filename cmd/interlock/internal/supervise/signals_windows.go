package supervise

import "os"

// EndingSignals end a wait.
var EndingSignals = []os.Signal{os.Interrupt}

// ForwardedSignals are caught while COMMAND runs. COMMAND gets Ctrl-C directly from the
// console.
var ForwardedSignals = EndingSignals
