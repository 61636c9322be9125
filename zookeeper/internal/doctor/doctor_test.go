package doctor

import "testing"

func TestSyncsLog_NoEvidence(t *testing.T) {
	for what, mntr := range map[string]string{
		"no write since the start or srst": "zk_cnt_fsynctime\t0\nzk_cnt_sync_processor_batch_size\t0\n",
		"the first fsync is under way":     "zk_cnt_fsynctime\t0\nzk_cnt_sync_processor_batch_size\t1\n",
		"other metrics":                    "zk_cnt_sync_processor_batch_size\t9\n",
	} {
		if _, known := syncsLog(mntr); known {
			t.Errorf("%s counts as evidence", what)
		}
	}
}
