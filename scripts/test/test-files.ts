/** Which test files share a worker, and which should not run side by side. */

/**
 * Tests that get a worker of their own: they leave islands to the worker's exit, register plug-ins or signal handlers,
 * simulate another platform, or measure their process. All others share workers, so that each module is loaded once.
 */
export const ISOLATED: readonly string[] = [
  'test/{api/plugins,e2e/hosts,install/intel-mac,pytorch/engine}.test.ts',
  'test/{exchange/net/connection-guard,util/scratch-folder,host/inference/model-runner}.test.ts',
];

/** Tests of whole commands. Their workers keep warm processes for the next file (test/e2e/processes.ts). */
export const END_TO_END: readonly string[] = [
  'test/api/*.test.ts',
  'test/{e2e,install,pytorch,cli/deploy}/**/*.test.ts',
];

/** Tests of single modules. Their workers have `gc()`. */
export const UNIT: readonly string[] = [
  'test/{island,exchange/{outer,privacy,protocol},api/{plan,simulate}}/**/*.test.ts',
  'test/coordinator/{aggregation,core,faults,features,server,store}/**/*.test.ts',
  'test/energy/{accounting,grid,home,meters,policy,provider,queue,schedule,site,sources,sun}/**/*.test.ts',
  'test/ml/{accelerator,engine,gguf,inference,models,rl,tensor,training}/**/*.test.ts',
  'test/{coordinator,data,data/tasks,energy,market,ml,util/formats,host/{failover,live}}/*.test.ts',
  'test/coordinator/{config,report,run/lifecycle,run/views}/*.test.ts',
];

/** Unit tests that wait for real timeouts, and use less than a third of a core meanwhile. */
export const MOSTLY_WAITING: readonly string[] = [
  'test/coordinator/core/heartbeats.test.ts',
  'test/coordinator/core/pull-timeout.test.ts',
  'test/coordinator/store/blob-faults.test.ts',
  'test/coordinator/store/postgres-faults.test.ts',
  'test/island/routes.test.ts',
  'test/energy/meters/transports.test.ts',
];

/** Collects garbage all the time, which would take too long with the heap of a shared worker. */
export const COLLECTS_GARBAGE = 'test/timeouts-after-gc.test.ts';

/** Tests against third-party programs that take long to install: `npm run test:real`. */
export const REAL = 'test/real/**/*.test.ts';
