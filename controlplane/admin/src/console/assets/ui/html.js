// Views are htm templates that Preact renders. Values become text nodes or attributes, never markup.

/** @typedef {import("preact").ComponentChildren} Content */

/** The vendored scripts define these globals. */
const vendored = /** @type {any} */ (window);

/** @type {typeof import("preact")} */
const { h, render } = vendored.preact;
/** @type {typeof import("preact/hooks")} */
const { useEffect, useErrorBoundary, useLayoutEffect, useRef, useState } = vendored.preactHooks;

export { render, useEffect, useErrorBoundary, useLayoutEffect, useRef, useState };

/**
 * Spells out characters that are invisible or would reorder the text around them.
 * @param {string} text
 */
export function plain(text) {
  return text.replace(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, (char) => `\\u{${char.codePointAt(0).toString(16)}}`);
}

/** @type {(child: Content) => Content} */
function spell(child) {
  if (Array.isArray(child)) return child.map(spell);
  return typeof child === "string" ? plain(child) : child;
}

/**
 * All text passes through `plain`, so a sentence in a template must not contain a line break.
 * @type {(strings: TemplateStringsArray, ...values: unknown[]) => import("preact").VNode}
 */
export const html = vendored.htm.bind((type, props, ...children) => h(type, props, ...children.map(spell)));

/**
 * Renders the component again whenever `target` sends `change`.
 * @param {EventTarget} target
 */
export function useChanges(target) {
  const [, setCount] = useState(0);
  useLayoutEffect(() => {
    const changed = () => setCount((count) => count + 1);
    target.addEventListener("change", changed);
    return () => target.removeEventListener("change", changed);
  }, [target]);
}
