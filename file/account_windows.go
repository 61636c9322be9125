package file

import "golang.org/x/sys/windows"

// accountBase returns the folder for local data in the user's account, or "".
func accountBase() string {
	path, _ := windows.KnownFolderPath(windows.FOLDERID_LocalAppData, windows.KF_FLAG_DONT_VERIFY)
	return path
}
