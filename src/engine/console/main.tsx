/**
 * The console. It runs in the browser, as a client of the node's S3 API.
 */
import { render } from "preact";
import "../page/page.css";

render(<h1>Cairn</h1>, document.body);
