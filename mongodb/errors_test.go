package mongodb

import (
	"testing"

	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/interlock-go/lock"
)

func TestClassifyError_FailedLogin_Refused(t *testing.T) {
	c := &collection{conn: new(conn), opened: true}
	for _, err := range []mongo.CommandError{
		{Code: 18, Name: "AuthenticationFailed"},
		{Code: 334, Name: "MechanismUnavailable"},
		{Code: 8000, Name: "AtlasError", Message: "bad auth"},
	} {
		wantError(t, err.Name, c.classifyError(err), lock.ErrRefused, "check the password")
	}
}
