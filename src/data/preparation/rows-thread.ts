import type { RowRequest, ShardIndex } from '../../exchange/protocol/delivery.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { answerCalls } from '../../util/remote-calls.ts';
import { callerPort } from '../../util/threads.ts';
import { readOrderedRows } from './ordered-rows.ts';

/** Reads rows for `DeliveredShards`. The thread that cuts shards cannot, because one shard may take it minutes. */

let source: readonly [file: string, index: ShardIndex, job: Job];

const calls = {
  begin(...given: typeof source): void {
    source = given;
  },
  rows: (request: RowRequest): Uint8Array => readOrderedRows(...source, request),
};

answerCalls(callerPort(), calls, () => []);
