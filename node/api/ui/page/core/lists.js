/** The extremes of lists of any length. Spread as arguments, some 100,000 values overflow the stack. Pure. */

/** Minus infinity without values. @param {number[]} values */
export const maxOf = (values) => values.reduce((most, value) => Math.max(most, value), -Infinity);

/** Infinity without values. @param {number[]} values */
export const minOf = (values) => values.reduce((least, value) => Math.min(least, value), Infinity);
