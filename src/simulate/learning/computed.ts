/** Wraps a promise for a timeline event, which waits for `ready` and then reads `result` synchronously. */
export function computed<T>(promise: Promise<T>): { readonly ready: Promise<void>; readonly result: T } {
  const box = {} as { result: T };
  const ready = promise.then((result) => {
    box.result = result;
  });
  // A run that has ended never awaits it.
  ready.catch(() => {});
  return {
    ready,
    get result() {
      return box.result;
    },
  };
}
