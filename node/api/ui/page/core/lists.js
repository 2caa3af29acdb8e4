/** Lists of any length: their extremes, and items that are taken by key. Spread as arguments, some 100,000 values overflow the stack. */

/** Minus infinity without values. @param {number[]} values */
export const maxOf = (values) => values.reduce((most, value) => Math.max(most, value), -Infinity);

/** Infinity without values. @param {number[]} values */
export const minOf = (values) => values.reduce((least, value) => Math.min(least, value), Infinity);

/**
 * Items that wait under one or more keys. Taking an item by any of its keys removes it from all, in amortised constant time.
 * @template T
 */
export class Pool {
  /** @type {Map<unknown, { items: T[], first: number }>} */
  #byKey = new Map();
  /** @type {Set<T>} */
  #waiting = new Set();

  /** @param {T} item @param {unknown[]} keys */
  add(item, keys) {
    this.#waiting.add(item);
    for (const key of keys) {
      const queue = this.#byKey.get(key) ?? { items: [], first: 0 };
      queue.items.push(item);
      this.#byKey.set(key, queue);
    }
  }

  /** @param {unknown} key @returns {T | undefined} */
  takeOldest(key) {
    const queue = this.#byKey.get(key);
    while (queue && queue.first < queue.items.length) {
      const item = queue.items[queue.first];
      queue.first += 1;
      if (this.#waiting.delete(item)) return item;
    }
    return undefined;
  }

  /** @param {unknown} key @returns {T | undefined} */
  takeNewest(key) {
    const queue = this.#byKey.get(key);
    while (queue && queue.first < queue.items.length) {
      const item = /** @type {T} */ (queue.items.pop());
      if (this.#waiting.delete(item)) return item;
    }
    return undefined;
  }
}
