// Functions for the scripts that tests run in a page.

const frame = () => new Promise(requestAnimationFrame);
const settled = () => frame().then(frame);

const match = (selector, pattern) =>
  [...document.querySelectorAll(selector)].find(
    element => element.checkVisibility() && new RegExp(pattern, 's').test(element.innerText),
  );

const until = async condition => {
  for (
    const deadline = Date.now() + 90_000;
    Date.now() < deadline;
    await new Promise(wake => setTimeout(wake, 20))
  ) {
    const value = condition();
    if (value) return value;
  }
  throw new Error(`timed out; the page shows:\n${document.body.innerText.slice(0, 4000)}`);
};

const click = async element => {
  const before = location.hash;
  element.click();
  if (location.hash !== before)
    await new Promise(resolve => addEventListener('hashchange', resolve, { once: true }));
  await settled();
};

const statusOf = async (method, path) =>
  (await fetch(path, { method, headers: { Authorization: `Bearer ${localStorage.session}` } })).status;

/** WCAG's relative luminance, plus the 0.05 of its contrast ratio. */
const brightness = colour =>
  colour
    .match(/[\d.]+/g)
    .slice(0, 3)
    .map(value => (value <= 10 ? value / 3294 : ((value / 255 + 0.055) / 1.055) ** 2.4))
    .reduce((sum, value, index) => sum + value * [0.2126, 0.7152, 0.0722][index], 0.05);

const background = element => {
  const colour = getComputedStyle(element).backgroundColor;
  return colour.startsWith('rgba') ? background(element.parentElement) : colour;
};

const visualFaults = () => {
  const faint = [...document.querySelectorAll('body *')].filter(element => {
    const ratio = brightness(getComputedStyle(element).color) / brightness(background(element));
    return element.innerText && element.checkVisibility() && Math.max(ratio, 1 / ratio) < 4.5;
  });
  const wide = [...document.querySelectorAll('html, aside')].filter(
    element => element.scrollWidth > element.clientWidth,
  );
  return [...faint.map(it => `low contrast: ${it.innerText}`), ...wide.map(it => `too wide: ${it.tagName}`)];
};

/** Scrolls for 120 frames. A frame is blank if no row is in the middle of the screen. */
const scrollThrough = async () => {
  const times = [];
  let blank = 0;
  for (let last = await frame(); times.length < 120;) {
    scrollBy(0, 100);
    const now = await frame();
    times.push(Math.round(now - last));
    last = now;
    blank += !document.elementFromPoint(innerWidth / 2, innerHeight / 2).closest('td');
  }
  times.sort((a, b) => a - b);
  return { blank, median: times[60], p95: times[114], rows: document.querySelectorAll('tr').length };
};
