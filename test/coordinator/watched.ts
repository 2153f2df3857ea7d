/**
 * Wraps plain data in deep proxies that count reads, so that a test can measure work independently of machine speed.
 * Derived data is plain again, and must be wrapped anew.
 */
export class Watched {
  reads = 0;
  readonly #proxies = new WeakMap<object, object>();
  readonly #made = new WeakSet<object>();

  of<T extends object>(value: T): T {
    if (this.#made.has(value)) return value;
    const known = this.#proxies.get(value);
    if (known !== undefined) return known as T;
    const proxy = new Proxy(value, {
      get: (target, name) => {
        this.reads++;
        const child: unknown = Reflect.get(target, name);
        return typeof child === 'object' && child !== null ? this.of(child) : child;
      },
    });
    this.#proxies.set(value, proxy);
    this.#made.add(proxy);
    return proxy;
  }
}
